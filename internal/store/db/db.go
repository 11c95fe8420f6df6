package db

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/inuse"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/store/volume"
)

// DB is the Pebble database and the value log of one directory. All methods may be called concurrently.
type DB struct {
	opts       Options
	owner      Owner // set by Start
	kv         *kv.DB
	lock       io.Closer // outlasts the database, because Close still writes after it
	fs         *diskfs.FailStopFS
	plainFS    FS // opts.FS without the recording of damage
	watcher    *integrity.Watcher
	blobFS     *integrity.BlobFS
	wal        *volume.WAL
	volume     *volume.Volume
	files      *openfiles.Waiter
	inUse      *inuse.Layer
	blocks     blockCache
	idleWrites idleWrites
	commits    base.Histogram
	work       Work
	dbMetrics  dbMetrics
	garbage    garbage
	census     census
	values     *vlog.Log
	damages    damages
	retired    retiredSnapshot
	// compactions schedules Pebble's compactions.
	compactions *tuning.Scheduler
	blobs       *tuning.BlobMerger
	group       tableGroup
	bulkShares  bulkShares
	// rangeDeletions counts those in the mutable memtable; see limitRangeDeletions.
	rangeDeletions atomic.Int64
	// writes measures durable writes; see WriteMeter.
	writes [2]base.Meter

	direct *BatchPool   // see DirectBatches
	pools  []*BatchPool // all, including direct
	format formatMark
	tap    atomic.Pointer[Tap]

	gate
	failure    atomic.Pointer[error]
	opened     atomic.Bool   // OnFail may be called
	compacting atomic.Bool   // compactions may start
	closing    chan struct{} // closed by Shut
	failed     chan struct{} // closed by the first failure
	wedged     atomic.Bool   // a panic left Pebble's commit pipeline locked
}

// Owner is what a DB needs of the partitions that it holds.
type Owner interface {
	// MoveValues moves batches from the value log to their data keys. all is false if some cannot be moved yet.
	MoveValues(ctx context.Context, live []LiveValue) (all bool, err error)
	// PinsOf returns, for each shard, the last of the batches that cannot be moved yet.
	PinsOf(live []LiveValue) []ValuePin
	// Pinned reports whether a batch still cannot be moved.
	Pinned(ValuePin) bool
	// FirstLogged returns the first index that is still in a Raft log of the shard.
	FirstLogged(base.ShardID) base.RaftIndex
	// KindsToReclaim returns the key kinds that lose data along with the batches of the partitions.
	KindsToReclaim([]base.PartitionID) []byte

	// CloseOldViews closes the views that have expired, whose snapshots retain deleted data.
	CloseOldViews(now time.Time) error
	// SweepSegments removes the files of abandoned transfers.
	SweepSegments()
	// OwnsStaged reports whether a name in StagedRoot is one that the owner has created.
	OwnsStaged(name string) bool

	// Wake signals the readers of a partition that a download has ended.
	Wake(base.PartitionID)
}

// Options returns the options with their defaults, and with the canonical path of the directory.
func (db *DB) Options() Options { return db.opts }

// KV returns Pebble's database, which is valid between BeginRead and EndRead. Write only through the methods of DB.
func (db *DB) KV() *kv.DB { return db.kv }

// Values returns the value log.
func (db *DB) Values() *vlog.Log { return db.values }

// Volume returns the accounts of the volume's free space.
func (db *DB) Volume() *volume.Volume { return db.volume }

// WriteFS returns the file system for other files in the directory. An error of its writes fails the DB.
func (db *DB) WriteFS() FS { return db.fs }

// Shut begins to close: it admits no more operations, and hurries those in progress. It reports whether the DB was open,
// in which case the caller must call CloseShut.
func (db *DB) Shut() bool {
	if !db.shut() {
		return false
	}
	db.files.Hurry()
	db.inUse.Stop()
	close(db.closing)
	return true
}

// CloseShut waits for the operations in progress, and closes the database. release closes the owner's snapshots and
// iterators. After a disk failure CloseShut returns that failure, but still closes the database.
func (db *DB) CloseShut(release func() error) (err error) {
	db.inside.Wait()
	db.watcher.Stop()
	if db.wedged.Load() {
		// Pebble will never release its locks, so its Close would hang.
		return fmt.Errorf("closing %s: database cannot be closed until the process exits: %w", db.opts.Dir, db.Failure())
	}
	defer func() { err = errors.Join(err, db.lock.Close()) }()
	defer db.RecoverPanic("closing the database", &err)
	db.fs.Release()
	db.garbage.counting.Wait()
	err = errors.Join(release(), db.values.Close())
	if db.opened.Load() && db.Failure() == nil {
		db.mergeAtClose()
		err = errors.Join(err, db.saveGarbage())
	}
	err = errors.Join(err, db.emptyPools())
	if db.Failure() == nil && !db.opts.ReadOnly {
		// Flush to empty the write-ahead log: sstables have checksums for all their data, and the
		// next Open has nothing to replay.
		err = errors.Join(err, db.kv.Flush())
	}
	err = errors.Join(err, db.kv.Close(), db.watcher.Close(err == nil))
	db.compactions.StartPass() // stops its timer
	if db.Failure() != nil {
		err = errors.Join(db.Failure(), err)
	}
	if err != nil {
		return fmt.Errorf("closing %s: %w", db.opts.Dir, err)
	}
	return nil
}

// closeUnowned closes a DB that has no Owner.
func (db *DB) closeUnowned() error {
	db.Shut()
	return db.CloseShut(func() error { return nil })
}

// GetKey returns a copy of a key's value.
func (db *DB) GetKey(key []byte) (value []byte, ok bool, err error) { return db.GetKeyFrom(db.kv, key) }

// GetKeyFrom is get from the database or a Pebble snapshot of it.
func (db *DB) GetKeyFrom(r kv.Reader, key []byte) (value []byte, ok bool, err error) {
	return db.AppendValue(nil, r, key)
}

// AppendValue is GetKeyFrom, and appends the value to into.
func (db *DB) AppendValue(into []byte, r kv.Reader, key []byte) (value []byte, ok bool, err error) {
	defer db.RecoverPanic("reading a key", &err)
	v, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return into, false, nil
	}
	if err != nil {
		return into, false, db.ReadError(describeKey(key), err)
	}
	value = append(into, v...)
	return value, true, closer.Close()
}

// describeKey names a key in an error. The key of a row is the user's data, which must not reach a log.
func describeKey(key []byte) string {
	if len(key) > keys.PartitionLen && key[0] == keys.KindRows {
		return "a row"
	}
	return fmt.Sprintf("key %x", key)
}

// iteratorKeys is the number of keys after which VisitKeys takes a new iterator, so that it does not keep obsolete files on disk.
const iteratorKeys = 1 << 16

// VisitKeys calls visit at each key in [from, to), until it returns false or the DB is closed. It sees all writes that were
// applied before the call, and some later ones.
func (db *DB) VisitKeys(from, to []byte, visit func(*kv.Iterator) bool) error {
	for from != nil {
		it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
		if err != nil {
			return db.ReadError("keys", err)
		}
		from = nil
		for n, ok := 1, it.First(); ok && db.Usable() == nil; n, ok = n+1, it.Next() {
			if n > iteratorKeys {
				from = bytes.Clone(it.Key())
				break
			}
			if !visit(it) {
				break
			}
		}
		if err := errors.Join(db.ReadError("keys", it.Close()), db.Usable()); err != nil {
			return err
		}
	}
	return nil
}

// gate keeps the database open while operations are in progress, and admits no new ones once shut.
type gate struct {
	closed   atomic.Bool
	entering sync.RWMutex // held by BeginRead and shut, so that every later BeginRead sees closed
	inside   sync.WaitGroup
}

// Usable returns ErrClosed after Close.
func (g *gate) Usable() error {
	if g.closed.Load() {
		return storetype.ErrClosed
	}
	return nil
}

// BeginRead keeps the database open until EndRead. It succeeds after a write failure, because
// durable data stays readable, but not after a compaction may have lost keys.
func (db *DB) BeginRead() error {
	if err := db.Unreliable(); err != nil {
		return cmp.Or(db.Usable(), err)
	}
	return db.enter()
}

// enter keeps the database open until EndRead.
func (g *gate) enter() error {
	g.entering.RLock()
	defer g.entering.RUnlock()
	if err := g.Usable(); err != nil {
		return err
	}
	g.inside.Add(1)
	return nil
}

func (g *gate) EndRead() { g.inside.Done() }

// shut closes the gate and reports whether it was open. It does not wait for operations in
// progress.
func (g *gate) shut() bool {
	g.entering.Lock()
	defer g.entering.Unlock()
	return !g.closed.Swap(true)
}

// Failure returns the error that stopped the store from accepting writes, or nil.
func (db *DB) Failure() error {
	if f := db.failure.Load(); f != nil {
		return *f
	}
	return nil
}

// Fail makes the store reject all further writes and freezes the directory. Only the first cause is
// kept.
func (db *DB) Fail(cause error) error {
	return db.failWith(fmt.Errorf("%w: %w", storetype.ErrFailed, cause), cause)
}

// Stop makes the store reject all further writes with cause, as after a disk failure. Their errors also match
// ErrFailed.
func (db *DB) Stop(cause error) { _ = db.failWith(stopError{cause}, cause) }

// Failed returns a channel that is closed once the store has failed; see Failure.
func (db *DB) Failed() <-chan struct{} { return db.failed }

type stopError struct{ error }

func (e stopError) Unwrap() []error { return []error{e.error, storetype.ErrFailed} }

func (db *DB) failWith(err, cause error) error {
	first := db.failure.CompareAndSwap(nil, &err)
	db.fs.Freeze()
	if first {
		db.compactions.Fail(err)
		db.opts.Logger.Error("storage failed; rejecting all writes", "dir", db.opts.Dir, "err", cause)
		if db.opts.OnFail != nil && db.opened.Load() {
			db.opts.OnFail(err)
		}
		close(db.failed)
	}
	return *db.failure.Load()
}

// FailOnPanic, when deferred, fails the store if the write path panics.
func (db *DB) FailOnPanic(doing string, err *error) {
	if r := recover(); r != nil {
		*err = db.Fail(fmt.Errorf("%s: %v", doing, r))
	}
}

// RecoverPanic, when deferred, converts a panic to ErrCorrupt. Pebble panics on some kinds of
// corruption. It also fails a read during which the database has become unreliable.
func (db *DB) RecoverPanic(doing string, err *error) {
	if r := recover(); r != nil {
		*err = errors.Join(*err, fmt.Errorf("%s in %s: %w: %v", doing, db.opts.Dir, storetype.ErrCorrupt, r))
	}
	*err = cmp.Or(*err, db.Unreliable())
}

// ReadError adds context to a database error, and wraps ErrCorrupt if a file is corrupt.
func (db *DB) ReadError(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case pebble.IsCorruptionError(err):
		db.blame(err)
		return fmt.Errorf("reading %s from %s: %w: %w", what, db.opts.Dir, storetype.ErrCorrupt, err)
	default:
		return fmt.Errorf("reading %s from %s: %w", what, db.opts.Dir, err)
	}
}

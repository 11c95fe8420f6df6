package store

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/openfiles"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/store/volume"
)

// Store is the database of one node. All methods may be called concurrently.
type Store struct {
	opts       Options
	publishSeq atomic.Uint64 // odd while an atomic group is being published; see atomic_group.go
	db         *pebble.DB
	fs         *diskfs.FailStopFS
	wal        *volume.WAL
	volume     *volume.Volume
	files      *openfiles.Waiter
	committer  committer
	tail       tailCache
	counters   counters
	garbage    garbage
	census     census
	raft       raftRegistry
	values     *vlog.Log
	damages    corruptionTracker
	rows       rowLog
	rowViews   rowViews
	rowChanges rowChanges
	// shareSnapshots are those of backups.
	shareSnapshots shareSnapshots
	// compactions schedules Pebble's compactions.
	compactions *tuning.Scheduler
	blobs       *tuning.BlobMerger
	group       tableGroup
	bulkShares  bulkShares
	// rangeDeletions counts those in the mutable memtable; see limitRangeDeletions.
	rangeDeletions atomic.Int64

	direct *batchPool // for writeDirectly and Apply
	format formatMark

	gate
	failure atomic.Pointer[error]
	opened  atomic.Bool // OnFail may be called
	wedged  atomic.Bool // a panic left Pebble's commit pipeline locked

	mu         sync.Mutex
	partitions map[base.PartitionID]*Partition
}

// Close closes the store. Calls that are waiting for an fsync complete; later calls return
// ErrClosed. After a disk failure Close returns that failure, but still closes the database, so the
// directory can be reopened. A second call returns nil.
func (s *Store) Close() (err error) {
	if !s.shut() {
		return nil
	}
	s.files.Hurry()
	close(s.damages.closing)
	s.committer.drain()
	s.inside.Wait()
	if s.wedged.Load() {
		// Pebble will never release its locks, so its Close would hang.
		return fmt.Errorf("closing %s: database cannot be closed until the process exits: %w", s.opts.Dir, s.diskErr())
	}
	defer s.recoverPanic("closing the database", &err)
	s.fs.Release()
	s.garbage.counting.Wait()
	err = errors.Join(s.closeOldViews(time.Time{}, true), s.raft.close(), s.values.Close())
	if s.opened.Load() && s.diskErr() == nil {
		err = errors.Join(err, s.saveGarbage())
	}
	err = errors.Join(err, s.committer.batches.close(), s.direct.close())
	if s.diskErr() == nil {
		// Flush to empty the write-ahead log: sstables have checksums for all their data, and the
		// next Open has nothing to replay.
		err = errors.Join(err, s.db.Flush())
	}
	err = errors.Join(err, s.db.Close())
	s.compactions.StartPass() // stops its timer
	if s.diskErr() != nil {
		err = errors.Join(s.diskErr(), err)
	}
	if err != nil {
		return fmt.Errorf("closing %s: %w", s.opts.Dir, err)
	}
	return nil
}

// closeOldViews closes the expired row views and share snapshots, or every one if all is set.
func (s *Store) closeOldViews(now time.Time, all bool) error {
	return errors.Join(s.rowViews.closeOld(now, all), s.shareSnapshots.closeOld(now, all))
}

// Partition returns the partition with the given ID. A partition that was never written is empty.
func (s *Store) Partition(id base.PartitionID) (p *Partition, err error) {
	if err := s.beginRead(); err != nil {
		return nil, err
	}
	defer s.endRead()
	defer s.recoverPanic("opening a partition", &err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if p, ok := s.partitions[id]; ok {
		return p, nil
	}
	p = &Partition{id: id, store: s}
	if err := p.load(); err != nil {
		if pebble.IsCorruptionError(err) && !errors.Is(err, ErrCorrupt) {
			err = s.readError("the partition", err)
		}
		return nil, err
	}
	s.partitions[id] = p
	s.group.add(id)
	return p, nil
}

// Forget evicts a partition that was dropped, or was opened after being dropped. p must not be used
// afterwards.
func (s *Store) Forget(p *Partition) {
	s.mu.Lock()
	if s.partitions[p.id] == p {
		delete(s.partitions, p.id)
	}
	s.mu.Unlock()
}

func (s *Store) get(key []byte) (value []byte, ok bool, err error) { return s.getFrom(s.db, key) }

// getFrom is get from the database or a Pebble snapshot of it.
func (s *Store) getFrom(r pebble.Reader, key []byte) (value []byte, ok bool, err error) {
	defer s.recoverPanic("reading a key", &err)
	v, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, s.readError(fmt.Sprintf("key %x", key), err)
	}
	value = append([]byte(nil), v...)
	return value, true, closer.Close()
}

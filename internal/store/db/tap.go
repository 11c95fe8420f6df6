package db

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/vlog"
)

// TapSetting is the setting in which the reader of a Tap keeps its state. Tap.Sync does not capture it.
const TapSetting = "remote"

const (
	// tapCommitOverhead is the memory of a captured commit besides its Pebble batch.
	tapCommitOverhead = 64
	// TapStall is how long background work waits for a Tap's reader that makes no progress.
	TapStall = 10 * time.Second
	// tapPinnedShare limits the deleted value log files that captured commits keep on disk, as a share of the
	// free space.
	tapPinnedShare = 4
	// commitHeaderLen is the length of a commit's time and length; see Tap.Take.
	commitHeaderLen = 8 + 4
)

// CommitNumber counts the Pebble batches since a Tap was created, from 1.
type CommitNumber uint64

// TapOptions bound what a Tap keeps for its reader.
type TapOptions struct {
	BufferBytes int64 // of the Pebble batches, in memory
	// BufferBytesMax is the size up to which the largest batch does not count against BufferBytes.
	BufferBytesMax int64
	ValueBytes     int64 // of the value log batches that they reference, and of the deleted files that they pin
	// FullBytes is the size of the commits from which TapState.Full is set.
	FullBytes int64
}

// Tap captures every Pebble batch in the order in which Pebble applies it. The batches only set and delete
// keys. A Replayer that starts before a checkpoint was created and continues beyond its creation therefore
// produces the exact state after its last commit.
//
// Writes never wait for the reader. If it falls too far behind, or keys change without a batch, the Tap drops
// its commits and pauses until Resume. It is safe for concurrent use by one reader and any observers.
type Tap struct {
	db   *DB
	o    TapOptions
	news chan struct{} // see News; never closed
	// order is held while a batch is applied and captured, but not during its fsync. Lock order: order, mu.
	order sync.Mutex

	mu          sync.Mutex
	end         CommitNumber
	paused      error // why commits are not captured, or nil
	commits     []tappedCommit
	bufferBytes int64
	largest     int64 // memory of the largest of commits
	valueBytes  int64
	taken       chan struct{} // closed and replaced when commits leave
	stalled     bool          // no commit has left for TapStall
	confirmed   CommitNumber
	behindSince time.Time // zero if confirmed is end
}

type tappedCommit struct {
	time       time.Time
	repr       []byte
	valueBytes int64
	files      *vlog.Epoch // pins the files that repr references, or nil
}

// The reasons for which a Tap pauses.
var (
	errTapNew      = errors.New("no snapshot was taken yet")
	ErrTapOverflow = errors.New("commits arrived faster than they were uploaded")
	errTapBypassed = errors.New("sstables were ingested")
	errTapPins     = errors.New("commits that await their upload kept deleted files on a disk that needs the space")
)

// NewTap returns a paused Tap, which lasts until the store closes. No write may be in progress. The
// existing data counts as commit 1.
func (db *DB) NewTap(o TapOptions) *Tap {
	t := &Tap{db: db, o: o, news: make(chan struct{}, 1), end: 1, paused: errTapNew, taken: make(chan struct{}), behindSince: db.opts.Clock.Now()}
	db.tap.Store(t)
	return t
}

// applyCaptured applies b without waiting for its fsync, and passes it to the Tap, if there is one. Every batch
// that changes keys must be applied here. With sync, the caller must call b.SyncWait.
func (db *DB) applyCaptured(b *kv.Batch, sync bool) error {
	t := db.tap.Load()
	if t == nil || b.Count() == 0 {
		return db.kv.ApplyUncaptured(b, sync)
	}
	c := tappedCommit{repr: bytes.Clone(b.Repr())} // Pebble takes the contents of a large batch
	invalid := eachValueRef(c.repr, func(ref vlog.Ref) error {
		c.valueBytes += int64(ref.Size)
		return nil
	})
	if c.valueBytes > 0 {
		c.files = db.values.Files.Hold()
	}
	t.order.Lock()
	defer t.order.Unlock()
	err := db.kv.ApplyUncaptured(b, sync)
	t.add(c, errors.Join(invalid, err))
	return err
}

// bypassTap calls change, which modifies keys without a batch. No later commit is captured until Resume.
func bypassTap(db *DB, change func(*pebble.DB) error) error {
	t := db.tap.Load()
	if t == nil {
		return change(kv.PebbleDB(db.kv))
	}
	// The second commit covers a checkpoint that began during the change.
	t.add(tappedCommit{}, errTapBypassed)
	defer t.add(tappedCommit{}, errTapBypassed)
	return change(kv.PebbleDB(db.kv))
}

// add counts a commit and keeps it, unless there is a reason to pause.
func (t *Tap) add(c tappedCommit, pause error) {
	c.time = t.db.opts.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.end++
	if t.behindSince.IsZero() {
		t.behindSince = c.time
	}
	wasFull := t.fullLocked()
	t.commits = append(t.commits, c)
	t.bufferBytes, t.valueBytes = t.bufferBytes+c.memory(), t.valueBytes+c.valueBytes
	t.largest = max(t.largest, c.memory())
	switch {
	case pause != nil || t.paused != nil:
		t.pauseLocked(pause)
	case t.bufferBytes > max(t.o.BufferBytes, min(t.o.BufferBytes+t.largest, t.o.BufferBytesMax)) || t.valueBytes > t.o.ValueBytes:
		t.pauseLocked(ErrTapOverflow)
	case len(t.commits) == 1 || !wasFull && t.fullLocked():
		base.Signal(t.news)
	}
}

func (c *tappedCommit) memory() int64 { return int64(len(c.repr)) + tapCommitOverhead }

func (t *Tap) fullLocked() bool { return t.bufferBytes+t.valueBytes >= t.o.FullBytes }

// pauseLocked drops all commits. The first reason stays.
func (t *Tap) pauseLocked(why error) {
	if t.paused == nil {
		t.paused = why
		base.Signal(t.news)
	}
	for _, c := range t.removeLocked(len(t.commits)) {
		t.db.values.Files.Release(c.files)
	}
}

// removeLocked removes the oldest commits. The caller must release their files.
func (t *Tap) removeLocked(n int) []tappedCommit {
	out := slices.Clone(t.commits[:n])
	clear(t.commits[:n])
	t.commits = t.commits[n:] // a long backlog is taken in small steps, so the rest must not move
	for i := range out {
		t.bufferBytes, t.valueBytes = t.bufferBytes-out[i].memory(), t.valueBytes-out[i].valueBytes
	}
	if before := t.largest; slices.ContainsFunc(out, func(c tappedCommit) bool { return c.memory() == before }) {
		t.largest = 0
		for i := 0; i < len(t.commits) && t.largest < before; i++ {
			t.largest = max(t.largest, t.commits[i].memory())
		}
	}
	close(t.taken)
	t.taken, t.stalled = make(chan struct{}), false
	return out
}

// unpinValues pauses the Tap if its commits keep too many deleted value log files on the disk.
func (db *DB) unpinValues() {
	t := db.tap.Load()
	if t == nil {
		return
	}
	limit := t.o.ValueBytes
	if u := db.volume.Usage(); u.Full != nil {
		limit = 0
	} else if u.Total > 0 {
		limit = min(limit, u.Free/tapPinnedShare)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.valueBytes > 0 && db.values.Files.Dropped() > limit {
		t.pauseLocked(errTapPins)
	}
}

// AwaitTap delays background work while half of the Tap's buffer is in use, so that the work causes no gap. It
// does not wait for a reader that has stalled.
func (db *DB) AwaitTap(ctx context.Context) error {
	for t := db.tap.Load(); t != nil; {
		t.mu.Lock()
		wait, taken := t.bufferBytes > t.o.BufferBytes/2 && !t.stalled, t.taken
		t.mu.Unlock()
		if !wait {
			break
		}
		select {
		case <-taken:
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(TapStall): // real time, like the uploads
			t.mu.Lock()
			t.stalled = taken == t.taken
			t.mu.Unlock()
		}
	}
	return nil
}

// News receives a value when the first commit arrives in an empty Tap, when it becomes full, and when it pauses.
func (t *Tap) News() <-chan struct{} { return t.news }

// TapState is a Tap's state at one moment.
type TapState struct {
	End     CommitNumber // of the last commit, captured or not
	Commits int          // that await Take
	Full    bool         // see TapOptions.FullBytes
	Paused  error        // why commits are not captured, or nil
	// BehindSince is the time of the first commit after Confirm's, or zero if there is none.
	BehindSince time.Time
}

// State returns the current state. It covers every write that has returned.
func (t *Tap) State() TapState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return TapState{t.end, len(t.commits), t.fullLocked(), t.paused, t.behindSince}
}

// End returns a number that is at least that of every commit that Pebble has applied, including one whose write
// has not returned. Unlike State, it waits for that write.
func (t *Tap) End() CommitNumber {
	t.order.Lock()
	defer t.order.Unlock()
	return t.State().End
}

// Resume makes a paused Tap capture the commits after the returned one. resumed is false if it was not paused.
func (t *Tap) Resume() (end CommitNumber, resumed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	resumed, t.paused = t.paused != nil, nil
	return t.end, resumed
}

// Confirm records that the commits up to n, which include all before asOf, are safe.
func (t *Tap) Confirm(n CommitNumber, asOf time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case n <= t.confirmed:
		return
	case n == t.end:
		t.behindSince = time.Time{}
	case len(t.commits) > 0 && t.firstLocked() == n+1:
		t.behindSince = t.commits[0].time
	default:
		t.behindSince = asOf
	}
	t.confirmed = n
}

func (t *Tap) firstLocked() CommitNumber { return t.end + 1 - CommitNumber(len(t.commits)) }

// Sync stores state as TapSetting. When it returns, that and all earlier commits are durable.
func (t *Tap) Sync(state []byte) error { return t.db.SetUncaptured(TapSetting, state) }

// SetUncaptured durably writes a setting that concerns only this directory, and so causes no upload.
func (db *DB) SetUncaptured(name string, value []byte) error {
	return db.setUncaptured(name, value, true)
}

// SetUnsynced is SetUncaptured without an fsync. The setting is durable before any later commit is.
func (db *DB) SetUnsynced(name string, value []byte) error {
	return db.setUncaptured(name, value, false)
}

func (db *DB) setUncaptured(name string, value []byte, sync bool) error {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	if err := db.Failure(); err != nil {
		return err
	}
	return db.writing("writing to the database", func() error {
		b := db.kv.NewBatch()
		if err := errors.Join(SetSetting(b, name, value), db.kv.ApplyUncaptured(b, sync)); err != nil {
			return err
		}
		return errors.Join(b.SyncWait(), b.Close())
	})
}

// Taken describes the commits that Take has removed: those in (After, Last].
type Taken struct {
	After, Last CommitNumber
	Time        time.Time // of Last
}

// Take removes the oldest commits up to a number, and appends them to out until it has about size bytes:
//
//	time, Unix ns 8 | length 4 | Pebble batch | the value log batches that it references
//
// After an error, the Tap is paused.
func (t *Tap) Take(out []byte, upTo CommitNumber, size int) (_ []byte, taken Taken, err error) {
	t.mu.Lock()
	taken.After = t.firstLocked() - 1
	n, total := 0, len(out)
	for ; n < len(t.commits) && taken.After+CommitNumber(n) < upTo && (n == 0 || total < size); n++ {
		total += commitHeaderLen + len(t.commits[n].repr) + int(t.commits[n].valueBytes)
	}
	commits := t.removeLocked(n)
	t.mu.Unlock()
	taken.Last = taken.After + CommitNumber(n)
	out = slices.Grow(out, total-len(out))
	values := &DataIter{db: t.db}
	for _, c := range commits {
		if err == nil {
			out, err = c.appendTo(out, values)
		}
		taken.Time = c.time
		t.db.values.Files.Release(c.files)
	}
	if err = errors.Join(err, values.closeFile()); err != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.pauseLocked(err)
	}
	return out, taken, err
}

func (c *tappedCommit) appendTo(out []byte, values *DataIter) ([]byte, error) {
	out = binary.BigEndian.AppendUint64(out, uint64(c.time.UnixNano()))
	out = append(binary.BigEndian.AppendUint32(out, uint32(len(c.repr))), c.repr...)
	if c.valueBytes == 0 {
		return out, nil
	}
	err := eachValueRef(c.repr, func(ref vlog.Ref) error {
		out = out[:len(out)+int(ref.Size)] // Take has grown it
		batch := out[len(out)-int(ref.Size):]
		if err := values.readValue(&ref, batch); err != nil {
			return err
		}
		if _, err := recordbatch.Verify(batch); err != nil {
			return values.corrupt(&ref, err)
		}
		return nil
	})
	return out, err
}

// eachValueRef calls fn for each reference into the value log that a Pebble batch writes. It fails for an
// operation that has another effect when it is repeated.
func eachValueRef(repr []byte, fn func(vlog.Ref) error) error {
	for r := batchrepr.Read(repr); ; {
		kind, key, value, ok, err := r.Next()
		switch {
		case !ok:
			return err
		case kind == pebble.InternalKeyKindLogData, kind == pebble.InternalKeyKindRangeKeyDelete: // they change no key
		case len(key) == 0 || kind != pebble.InternalKeyKindSet && kind != pebble.InternalKeyKindDelete && kind != pebble.InternalKeyKindRangeDelete:
			return fmt.Errorf("operation %s on key %x cannot be replayed", kind, key)
		case kind == pebble.InternalKeyKindSet && key[0] == keys.KindData:
			if ref, ok := vlog.DecodeRef(value); ok {
				if err := fn(ref); err != nil {
					return err
				}
			}
		}
	}
}

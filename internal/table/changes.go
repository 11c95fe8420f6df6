package table

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/watch"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// Change is an element of Table.Changes.
type Change struct {
	Kind     ChangeKind
	Record   engine.Record // set for ChangePut and ChangeDelete
	Position Position      // resumes the iteration after this element
}

// ChangeKind has the same values as the root package's type.
type ChangeKind int

// The kinds of a Change.
const (
	ChangePut ChangeKind = iota + 1
	ChangeDelete
	ChangeReady    // the elements so far include every write from before the iteration
	ChangeProgress // only the position has advanced
)

// ErrBehind ends an iteration of Table.Changes that may have missed a delete.
var ErrBehind = errors.New("leat: watch fell behind compaction or DeleteRecords and may have missed a delete; discard its state and watch again")

// Changes yields the rows in a key range that follow from, and then each committed change to the range. It retains
// the bounds of keys. An error ends the iteration; a corrupt batch causes a *watch.ReadError.
func (t *Table) Changes(ctx context.Context, keys storetype.KeyRange, from Position) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		f := &changeFeed{t: t, keys: keys, yield: yield}
		if err := f.run(ctx, from); err != nil && err != errLoopEnded {
			yield(Change{}, err)
		}
	}
}

// errLoopEnded unwinds a changeFeed whose caller has left the loop.
var errLoopEnded = errors.New("leat: loop ended")

// changeFeed is one iteration of Table.Changes.
type changeFeed struct {
	t     *Table
	keys  storetype.KeyRange
	yield func(Change, error) bool

	watcher  *watch.Watcher
	cursors  []cursor // what has been read, by partition
	reported []cursor // the cursors of position
	position Position // of the last element
}

func (f *changeFeed) run(ctx context.Context, from Position) (err error) {
	f.watcher, err = f.t.newWatcher(ctx)
	if err != nil {
		return err
	}
	defer f.watcher.Close()
	// Set the cursors before the scan takes its snapshot, so that the snapshot covers everything before them.
	ends, err := f.open(ctx, from)
	if err != nil {
		return err
	}
	if from.IsZero() || from.scanning {
		if err := f.scan(ctx, from); err != nil {
			return err
		}
	}
	if from.IsZero() {
		if err := f.emitAll(ChangeReady); err != nil {
			return err
		}
	}
	offsets, logStarts := make([]base.Offset, len(f.cursors)), make([]base.Offset, len(f.cursors))
	for i, c := range f.cursors {
		offsets[i], logStarts[i] = c.next, c.logStart
	}
	if err := f.watcher.Start(f.keys, offsets, logStarts, ends); err != nil {
		return f.t.watchError(err)
	}
	if f.t.hasTotals() {
		return f.followTotals(ctx)
	}
	return f.follow(ctx)
}

// followTotals is follow for the rows of an aggregate.
func (f *changeFeed) followTotals(ctx context.Context) error {
	if err := f.t.enterAndCheck(ctx); err != nil { // a resumed iteration has not read any rows
		return err
	}
	var checking sync.WaitGroup
	defer checking.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	checking.Go(func() { f.t.cancelOnceStopped(ctx, cancel) })
	err := f.follow(ctx)
	if cause := context.Cause(ctx); err != errLoopEnded && errors.Is(cause, ErrAggregateBehind) {
		return cause
	}
	return err
}

// open sets the cursors to from or, if that is zero, to the last stable offsets. For a resumed iteration,
// it returns the offset that each partition must reach before ChangeReady.
func (f *changeFeed) open(ctx context.Context, from Position) (ends []base.Offset, err error) {
	gate := f.t.set.opts.Calls
	if err := gate.Begin(ctx); err != nil {
		return nil, err
	}
	defer gate.End()
	parts, err := f.t.Partitions()
	if err != nil {
		return nil, err
	}
	if from.IsZero() {
		f.cursors, err = fanout.Map(parts, func(p *catalog.Partition) (c cursor, err error) {
			c.logStart, _, err = p.LeaderBounds(ctx)
			if err == nil {
				c.next, err = p.End(ctx, true)
			}
			return c, err
		})
		if err != nil {
			return nil, err
		}
	} else {
		ends, err = f.t.checkPosition(ctx, parts, f.keys, from)
		if err != nil {
			return nil, err
		}
		f.cursors = from.cursors()
	}
	f.reported = slices.Clone(f.cursors)
	f.position = Position{topic: f.t.Topic.ID, keys: fingerprint(f.keys), base: slices.Clone(f.cursors)}
	return ends, nil
}

// scan yields the initial rows that follow from. Changes to the rows before them, which an earlier
// iteration yielded, are still ahead of the cursors.
func (f *changeFeed) scan(ctx context.Context, from Position) error {
	rest := f.keys
	if from.scanning && rest.Reverse {
		rest.To = []byte(from.lastKey)
	} else if from.scanning {
		rest.From = []byte(from.lastKey + "\x00")
	}
	for r, err := range f.t.scan(ctx, rest, Current, &f.t.set.readAhead) {
		if err != nil {
			return err
		}
		f.cursors[r.Partition].see(&r)
		f.position.scanning, f.position.lastKey = true, string(r.Key)
		if err := f.emitRecord(r); err != nil {
			return err
		}
	}
	f.position.scanning, f.position.lastKey = false, ""
	return nil
}

// follow yields the watcher's events until there is an error.
func (f *changeFeed) follow(ctx context.Context) error {
	for {
		event, r, err := f.watcher.Next(ctx)
		switch {
		case err != nil:
			err = f.t.watchError(err)
		case event == watch.Changed:
			err = f.change(ctx, r)
		case event == watch.Reached:
			f.readCursors()
			err = f.emitAll(ChangeReady)
		case f.readCursors():
			err = f.emitAll(ChangeProgress)
		}
		if err != nil {
			return err
		}
	}
}

// change yields a record, unless it is older than an initial row.
func (f *changeFeed) change(ctx context.Context, shared *watch.Record) error {
	r := f.t.changed(shared)
	c := &f.cursors[r.Partition]
	c.see(&r)
	c.next = r.Offset + 1
	if c.next < c.seen {
		now, err := f.t.newest(ctx, &r)
		if err != nil {
			return err
		}
		if now > r.Offset {
			f.watcher.Extend(r.Partition, now+1) // the row is not current before that change
			return nil
		}
	}
	return f.emitRecord(r)
}

// changed returns a copy of a watcher's record, and counts it as delivered.
func (t *Table) changed(shared *watch.Record) engine.Record {
	own := shared.Clone()
	r := engine.Record{Topic: t.Topic.Name, Partition: own.Partition, Offset: own.Offset, LeaderEpoch: own.LeaderEpoch,
		Key: own.Key, Value: own.Value, Headers: own.Headers}
	if own.Timestamp != -1 {
		r.Timestamp = time.UnixMilli(own.Timestamp)
	}
	t.set.opts.Delivered(1)
	return r
}

// readCursors moves the cursors past the other records that the watcher has passed, and reports whether
// any is ahead of the last element.
func (f *changeFeed) readCursors() bool {
	f.watcher.Cursors(func(partition int32, to watch.Cursor) {
		c := &f.cursors[partition]
		c.next = max(c.next, to.Next)
		if to.Seen > c.seen {
			c.seen, c.sum = to.Seen, to.Sum
		}
	})
	return !slices.Equal(f.cursors, f.reported)
}

// emitRecord yields a put or a delete. Only its own partition advances in the position, so the cost
// does not depend on the number of partitions.
func (f *changeFeed) emitRecord(r engine.Record) error {
	f.report(r.Partition)
	if r.Value == nil {
		return f.emit(ChangeDelete, r)
	}
	return f.emit(ChangePut, r)
}

// emitAll yields an element without a record, at the current position of every partition.
func (f *changeFeed) emitAll(kind ChangeKind) error {
	for i := range f.cursors {
		f.report(int32(i))
	}
	return f.emit(kind, engine.Record{})
}

// report copies a partition's cursor to the position.
func (f *changeFeed) report(partition int32) {
	if c := f.cursors[partition]; c != f.reported[partition] {
		f.reported[partition] = c
		f.position.move(partition, c)
	}
}

func (f *changeFeed) emit(kind ChangeKind, r engine.Record) error {
	if !f.yield(Change{Kind: kind, Record: r, Position: f.position}, nil) {
		return errLoopEnded
	}
	return nil
}

// checkPosition returns an error unless Changes can resume at from. It returns the high watermarks.
func (t *Table) checkPosition(ctx context.Context, parts []*catalog.Partition, keys storetype.KeyRange, from Position) (ends []base.Offset, err error) {
	switch {
	case from.topic != t.Topic.ID:
		return nil, t.positionError("has ID %v, but the position belongs to ID %v: another table, or a deleted one", t.Topic.ID, from.topic)
	case from.keys != fingerprint(keys):
		return nil, t.positionError("was read with another key range")
	case len(from.base) != len(parts):
		return nil, t.positionError("has %d partitions, but the position has %d", len(parts), len(from.base))
	}
	cursors := from.cursors()
	unverified := make(map[*catalog.Partition]base.Offset) // the offsets of the last records read
	bounds, err := fanout.Map(parts, func(p *catalog.Partition) ([2]base.Offset, error) {
		start, end, err := p.LeaderBounds(ctx)
		return [2]base.Offset{start, end}, err
	})
	if err != nil {
		return nil, err
	}
	for i, p := range parts {
		c, start, end := cursors[i], bounds[i][0], bounds[i][1]
		switch {
		case max(c.next, c.seen) > end:
			return nil, t.positionError("partition %d ends at offset %d, before the position's %d; it may have been restored from an older backup", i, end, max(c.next, c.seen))
		case min(c.next, c.logStart) < start:
			return nil, ErrBehind
		case c.seen > start:
			unverified[p] = c.seen - 1
		}
		ends = append(ends, end)
	}
	replaced := func(n int32) error {
		return t.positionError("partition %d no longer has the record that was read at offset %d; it may have been restored from an older backup", n, cursors[n].seen-1)
	}
	for r, err := range t.set.opts.ReadAt(ctx, unverified) {
		if err != nil {
			return nil, err
		}
		if c := cursors[r.Partition]; r.Offset == c.seen-1 {
			if recordChecksum(&r) != c.sum {
				return nil, replaced(r.Partition)
			}
			delete(unverified, parts[r.Partition])
		}
	}
	for p, offset := range unverified { // the offset has no record: either it was removed, or it is now a marker
		if marker, err := t.hasMarkerAt(ctx, p, offset); err != nil {
			return nil, err
		} else if marker {
			return nil, replaced(p.Number)
		}
	}
	return ends, nil
}

// hasMarkerAt reports whether a replica is known to have a transaction marker at an offset. The lack of a record
// proves nothing: the replica may lag or be rebuilt, and replicas compact independently.
func (t *Table) hasMarkerAt(ctx context.Context, p *catalog.Partition, offset base.Offset) (bool, error) {
	f := storetype.Fetch{Raw: true}
	if local := p.At.Opened(); local == nil {
		if err := t.fetchRemote(ctx, p, &f, offset); err != nil {
			return false, err
		}
	} else if local.Read(&f, offset, 1) != nil {
		return false, nil
	}
	if len(f.Batches) == 0 {
		return false, nil
	}
	h, err := recordbatch.ParseHeader(f.Batches[0])
	return err == nil && h.IsControl() && h.BaseOffset == offset, nil
}

// fetchRemote waits for another process's batch at an offset below the high watermark. f stays empty if that was removed.
func (t *Table) fetchRemote(ctx context.Context, p *catalog.Partition, f *storetype.Fetch, offset base.Offset) error {
	wake := make(chan struct{}, 1)
	r, err := p.At.Reader(wake, 1, false)
	if err != nil {
		return p.MapError(err)
	}
	defer r.Close()
	for {
		if !r.AtEnd(offset) {
			err := r.Read(f, offset, 1)
			if errors.As(err, new(*storetype.OffsetOutOfRangeError)) {
				return nil
			} else if err != nil || len(f.Batches) > 0 || f.HighWatermark > offset {
				return p.MapError(err)
			}
			base.Signal(wake) // the reader has changed its source
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return ctx.Err()
		case <-t.set.opts.Calls.Stopping().Done():
			return engine.ErrClosed
		}
	}
}

func (t *Table) positionError(format string, args ...any) error {
	return fmt.Errorf("%w: topic %q %s", ErrInvalidPosition, t.Topic.Name, fmt.Sprintf(format, args...))
}

// newest returns the offset of the current row for r's key, or -1.
func (t *Table) newest(ctx context.Context, r *engine.Record) (base.Offset, error) {
	gate := t.set.opts.Calls
	if err := gate.Begin(ctx); err != nil {
		return 0, err
	}
	defer gate.End()
	p, err := t.Topic.Partition(r.Partition)
	if err != nil {
		return 0, err
	}
	row, ok, err := p.At.Row(ctx, r.Key)
	if !ok {
		row.Offset = -1
	}
	return row.Offset, p.MapError(err)
}

// newWatcher returns a watcher of the table that has not started yet.
func (t *Table) newWatcher(ctx context.Context) (*watch.Watcher, error) {
	gate := t.set.opts.Calls
	if err := gate.Begin(ctx); err != nil {
		return nil, err
	}
	defer gate.End()
	parts, err := t.open()
	if err != nil {
		return nil, err
	}
	return t.watch(0, parts)
}

// watch returns a watcher of consecutive partitions. The caller must have entered Options.Calls.
func (t *Table) watch(first int32, parts []engine.Partition) (*watch.Watcher, error) {
	return t.set.watches.Watch(watch.Table{ID: t.Topic.ID, Name: t.Topic.Name, First: first, Partitions: parts,
		Err: t.Topic.Err,
		Notify: func(wake chan<- struct{}) func() {
			t.set.opts.Catalog.Watch(t.Topic.Name, wake)
			return func() { t.set.opts.Catalog.Unwatch(t.Topic.Name, wake) }
		}})
}

// watchError translates the error of a watcher.
func (t *Table) watchError(err error) error {
	read, ok := errors.AsType[*watch.ReadError](err)
	switch {
	case err == watch.ErrBehind:
		return ErrBehind
	case !ok || read.Next > 0:
		return err
	}
	return catalog.PartitionError(t.Topic.Name, read.Partition, read.Err)
}

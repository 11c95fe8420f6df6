package leat

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/watch"
)

// Change is an element of [Table.Changes].
type Change struct {
	Kind ChangeKind
	// Record is set for ChangePut and ChangeDelete. The caller owns its bytes.
	Record Record
	// Position resumes the iteration after this element.
	Position TablePosition
}

// ChangeKind is the kind of a [Change].
type ChangeKind int

const (
	// ChangePut sets a row: one of the initial rows, or a later write.
	ChangePut ChangeKind = iota + 1
	// ChangeDelete deletes a row, which may not exist. The record's value is nil.
	ChangeDelete
	// ChangeReady occurs once in each iteration, as soon as the elements so far include every write
	// that [Table.Scan] would have seen when the iteration started. From the zero position it directly
	// follows the initial rows, even if there are none. From a saved position it follows the changes
	// that were missed.
	ChangeReady
	// ChangeProgress only advances the position, past other keys' records and transaction markers. It
	// occurs at most once a second, and less often if the table has over 1,000 loops on this node. Saving
	// it keeps the position of a rarely changed range from falling behind compaction.
	ChangeProgress
)

// String returns "put", "delete", "ready" or "progress".
func (k ChangeKind) String() string {
	if k < ChangePut || k > ChangeProgress {
		return "ChangeKind(" + strconv.Itoa(int(k)) + ")"
	}
	return [...]string{"put", "delete", "ready", "progress"}[k-ChangePut]
}

// Changes yields the rows in a key range as [Table.Scan] does, then [ChangeReady], and then each
// committed change to a key in the range, blocking until the next one. Applying the puts and deletes
// in order maintains a copy of the range.
//
// Pass the zero position to start with the initial rows. To resume, save the Position of any element
// atomically with the state built up to and including it, and pass it as from, with the same range.
// A position among the initial rows resumes with the remaining rows.
//
// Changes arrive in offset order within each partition, so the changes of one transaction may be
// interleaved with others. An open Kafka transaction delays the later changes of its partitions,
// and the ChangeReady of a resumed iteration. Changes that compaction removes before the loop reaches
// them are skipped, but the latest change of a key never is. A change made during the initial scan
// may be yielded again after it. Rows that DeleteRecords removes are not reported as deleted.
//
// The initial rows never include an expired row. After them, every write is a ChangePut even if it has
// already expired, and an expiry is a ChangeDelete once its tombstone is stored. Raising or removing
// [TopicConfig].RowTTL restores the expired rows that have no tombstone yet, but is not a change: a copy
// whose initial rows omitted them lacks them until it is rebuilt from the zero position.
//
// All loops over a table share one reader, and a write wakes only those whose range has its key. A slow
// loop delays no other: once the Log's buffer is full, it rereads its changes from the log. On a node that is
// cut off from a partition's leader, the loop keeps waiting; the Log warns of that within 30 s, and counts
// it in [TableMetrics].StaleTables.
//
// Two errors mean that the state must be discarded and rebuilt from the zero position:
//
//   - [ErrWatchBehind], if DeleteRecords has removed unread changes, or if the position is older than
//     TopicConfig.DeleteRetention and compaction has removed a tombstone after it. A replica that was
//     transferred since a compaction cannot tell which records that removed, and causes ErrWatchBehind
//     if it removed any record after the position.
//   - [ErrInvalidPosition], if from belongs to another range or topic, including a deleted topic of
//     the same name, or is ahead of the log after a restore from an older backup. If the restored log
//     has grown past the position, Changes detects that by the last record that it read from each
//     partition, unless that offset has been compacted or deleted.
//
// An error, including the context's, is yielded with an empty Change and ends the iteration. After
// any other error, resume from the last position. That includes the 5-minute limit of the scan.
func (t *Table) Changes(ctx context.Context, keys KeyRange, from TablePosition) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		f := &changeFeed{t: t, keys: KeyRange(keys.internal()), yield: yield}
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
	keys  KeyRange
	yield func(Change, error) bool

	watcher  *watch.Watcher
	cursors  []changeCursor // what has been read, by partition
	reported []changeCursor // the cursors of position
	position TablePosition  // of the last element
}

func (f *changeFeed) run(ctx context.Context, from TablePosition) (err error) {
	if f.watcher, err = f.t.newWatcher(ctx); err != nil {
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
	offsets := make([]Offset, len(f.cursors))
	for i, c := range f.cursors {
		offsets[i] = c.next
	}
	if err := f.watcher.Start(store.KeyRange(f.keys), offsets, ends); err != nil {
		return f.t.watchError(err)
	}
	return f.follow(ctx)
}

// open sets the cursors to from or, if that is zero, to the last stable offsets. For a resumed iteration,
// it returns the offset that each partition must reach before ChangeReady.
func (f *changeFeed) open(ctx context.Context, from TablePosition) (ends []Offset, err error) {
	topic := f.t.topic
	if err := topic.log.begin(ctx); err != nil {
		return nil, err
	}
	defer topic.log.end()
	parts, err := f.t.partitions()
	if err != nil {
		return nil, err
	}
	if from.IsZero() {
		f.cursors = make([]changeCursor, len(parts))
		for i, p := range parts {
			if f.cursors[i].next, err = p.end(ctx, true); err != nil {
				return nil, err
			}
		}
	} else {
		if ends, err = f.t.checkPosition(ctx, parts, f.keys, from); err != nil {
			return nil, err
		}
		f.cursors = from.cursors()
	}
	f.reported = slices.Clone(f.cursors)
	f.position = TablePosition{topic: topic.ID(), keys: f.keys.fingerprint(), base: slices.Clone(f.cursors)}
	return ends, nil
}

// scan yields the initial rows that follow from. Changes to the rows before them, which an earlier
// iteration yielded, are still ahead of the cursors.
func (f *changeFeed) scan(ctx context.Context, from TablePosition) error {
	rest := f.keys
	if from.scanning && rest.Reverse {
		rest.To = []byte(from.lastKey)
	} else if from.scanning {
		rest.From = []byte(from.lastKey + "\x00")
	}
	for r, err := range f.t.Scan(ctx, rest) {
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
	own, topic := shared.Clone(), f.t.topic
	r := Record{Topic: topic.entry.Name, Partition: own.Partition, Offset: own.Offset, LeaderEpoch: own.LeaderEpoch,
		Timestamp: timestamp(own.Timestamp), Key: own.Key, Value: own.Value, Headers: own.Headers}
	topic.log.metrics.fetch.Delivered(1)
	c := &f.cursors[r.Partition]
	c.see(&r)
	if c.next = r.Offset + 1; c.next < c.seen {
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

// readCursors moves the cursors past the other records that the watcher has passed, and reports whether
// any is ahead of the last element.
func (f *changeFeed) readCursors() bool {
	f.watcher.Cursors(func(partition int32, to watch.Cursor) {
		c := &f.cursors[partition]
		if c.next = max(c.next, to.Next); to.Seen > c.seen {
			c.seen, c.sum = to.Seen, to.Sum
		}
	})
	return !slices.Equal(f.cursors, f.reported)
}

// emitRecord yields a put or a delete. Only its own partition advances in the position, so the cost
// does not depend on the number of partitions.
func (f *changeFeed) emitRecord(r Record) error {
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
	return f.emit(kind, Record{})
}

// report copies a partition's cursor to the position.
func (f *changeFeed) report(partition int32) {
	if c := f.cursors[partition]; c != f.reported[partition] {
		f.reported[partition] = c
		f.position.move(partition, c)
	}
}

func (f *changeFeed) emit(kind ChangeKind, r Record) error {
	if !f.yield(Change{Kind: kind, Record: r, Position: f.position}, nil) {
		return errLoopEnded
	}
	return nil
}

// checkPosition returns an error unless Changes can resume at from. It returns the high watermarks.
func (t *Table) checkPosition(ctx context.Context, parts []*Partition, keys KeyRange, from TablePosition) (ends []Offset, err error) {
	switch {
	case from.topic != t.topic.ID():
		return nil, t.positionError("has ID %v, but the position belongs to ID %v: another table, or a deleted one", t.topic.ID(), from.topic)
	case from.keys != keys.fingerprint():
		return nil, t.positionError("was read with another key range")
	case len(from.base) != len(parts):
		return nil, t.positionError("has %d partitions, but the position has %d", len(parts), len(from.base))
	}
	lastRead, err := t.topic.log.NewConsumer(WithUncommitted(), WithFetchBytes(1), WithResetPolicy(ResetEarliest))
	if err != nil {
		return nil, err
	}
	defer lastRead.Close()
	cursors := from.cursors()
	unverified := make(map[int32]bool)
	for i, p := range parts {
		c := cursors[i]
		start, end, err := p.leaderBounds(ctx)
		switch {
		case err != nil:
			return nil, err
		case max(c.next, c.seen) > end:
			return nil, t.positionError("partition %d ends at offset %d, before the position's %d; it may have been restored from an older backup", i, end, max(c.next, c.seen))
		case c.next < start:
			return nil, ErrWatchBehind
		case c.seen > start:
			if _, err := lastRead.do.Assign(p.entry, c.seen-1); err != nil {
				return nil, public(err)
			}
			unverified[p.entry.Number] = true
		}
		ends = append(ends, end)
	}
	replaced := func(n int32) error {
		return t.positionError("partition %d no longer has the record that was read at offset %d; it may have been restored from an older backup", n, cursors[n].seen-1)
	}
	for r, err := range lastRead.RecordsToEnd(ctx) {
		if err == nil {
			err = lastRead.RemovePartitions(parts[r.Partition].name())
		}
		if err != nil {
			return nil, err
		}
		if c := cursors[r.Partition]; r.Offset == c.seen-1 {
			if recordChecksum(&r) != c.sum {
				return nil, replaced(r.Partition)
			}
			delete(unverified, r.Partition)
		}
	}
	for n := range unverified { // the offset has no record: either it was removed, or it is now a marker
		if p := parts[n].entry.At.Opened(); p != nil && hasMarkerAt(p, cursors[n].seen-1) {
			return nil, replaced(n)
		}
	}
	return ends, nil
}

// hasMarkerAt reports whether a replica is known to have a transaction marker at an offset. The lack of a record
// proves nothing: the replica may lag or be rebuilt, and replicas compact independently.
func hasMarkerAt(p *store.Partition, offset Offset) bool {
	var f store.Fetch
	if p.Read(&f, offset, 1) != nil || len(f.Batches) == 0 {
		return false
	}
	h, err := recordbatch.ParseHeader(f.Batches[0])
	return err == nil && h.IsControl() && h.BaseOffset == offset
}

func (t *Table) positionError(format string, args ...any) error {
	return fmt.Errorf("%w: topic %q %s", ErrInvalidPosition, t.topic.entry.Name, fmt.Sprintf(format, args...))
}

package leat

import (
	"context"
	"errors"
	"iter"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/watch"
)

// ErrWatchBehind ends a [Table.Watch] or [Table.Changes] that may have missed a delete, because
// compaction or Partition.DeleteRecords removed the tombstone before the loop reached it. Discard the
// state built from the loop, and start again with the initial rows.
var ErrWatchBehind = errors.New("leat: watch fell behind compaction or DeleteRecords and may have missed a delete; discard its state and watch again")

// Watch yields the rows in [from, to) as Range does, and then each change to a key in that range,
// blocking until the next change. A record with a nil value is a delete. The caller owns all
// records.
//
// Watch yields the records of [Table.Changes] from the zero position, in the same order and with the
// same errors, such as [ErrWatchBehind]. Use Changes to learn when the initial rows are complete, or to
// resume later. An error, including the context's, is yielded with an empty Record and ends the
// iteration.
func (t *Table) Watch(ctx context.Context, from, to []byte) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for c, err := range t.Changes(ctx, KeyRange{From: from, To: to}, TablePosition{}) {
			if c.Kind != ChangeReady && c.Kind != ChangeProgress && !yield(c.Record, err) {
				return
			}
		}
	}
}

// newest returns the offset of the current row for r's key, or -1.
func (t *Table) newest(ctx context.Context, r *Record) (Offset, error) {
	l := t.topic.log
	if err := l.begin(ctx); err != nil {
		return 0, err
	}
	defer l.end()
	p, err := t.topic.Partition(r.Partition)
	if err != nil {
		return 0, err
	}
	row, ok, err := p.entry.At.Row(ctx, r.Key)
	if !ok {
		row.Offset = -1
	}
	return row.Offset, p.mapError(err)
}

// newWatchHub returns the hub that serves all loops of Table.Changes.
func (l *Log) newWatchHub() *watch.Hub {
	return watch.NewHub(watch.Options{Closing: l.calls.Stopping(), Begin: l.begin, End: l.end, Fetched: l.metrics.fetch.Fetched,
		Logger: l.cfg.Logger, Labels: &l.labels, BufferBytes: watch.BufferBytes})
}

// newWatcher returns a watcher of the table that has not started yet.
func (t *Table) newWatcher(ctx context.Context) (*watch.Watcher, error) {
	l := t.topic.log
	if err := l.begin(ctx); err != nil {
		return nil, err
	}
	defer l.end()
	parts, err := t.open()
	if err != nil {
		return nil, err
	}
	return l.watches.Watch(watch.Table{ID: t.topic.entry.ID, Name: t.topic.entry.Name, Partitions: parts,
		Err: t.topic.partitions()[0].checkDeleted,
		Notify: func(wake chan<- struct{}) func() {
			l.catalog.Watch("", wake)
			return func() { l.catalog.Unwatch("", wake) }
		}})
}

// watchError translates the error of a watcher.
func (t *Table) watchError(err error) error {
	read, ok := errors.AsType[*watch.ReadError](err)
	switch {
	case err == watch.ErrBehind:
		return ErrWatchBehind
	case !ok:
		return err
	case read.Next > 0:
		return &CorruptRecordsError{Topic: t.topic.entry.Name, Partition: read.Partition, Offset: read.Offset, Next: read.Next, Err: read.Err}
	}
	return public(catalog.PartitionError(t.topic.entry.Name, read.Partition, read.Err))
}

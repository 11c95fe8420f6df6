package table

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table/watch"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// The reads in this file are for a caller that knows the partition of its keys. They need no other partition to be available,
// and ignore expiry.

// ReadPartition calls read with a view that includes every write to a partition that Get would see. The first reads share a
// round trip. It returns once the rows that were read are durable.
func (t *Table) ReadPartition(ctx context.Context, p *catalog.Partition, first []engine.Read, read func(engine.Rows) error) error {
	if err := t.set.opts.Calls.Begin(ctx); err != nil {
		return err
	}
	defer t.set.opts.Calls.End()
	if err := openLocal(p); err != nil {
		return err
	}
	view, err := t.set.opts.View(ctx, true)
	if err != nil {
		return t.MapError(err)
	}
	s := &Snapshot{t: t, view: view}
	err = s.confirm([]engine.Partition{p.At}, slices.Values(first))
	if err == nil {
		err = view.Prefetch(first[0], slices.Values(first[1:]))
	}
	if err == nil {
		err = read(view)
	}
	return cmp.Or(p.MapError(err), s.Close())
}

// openLocal opens a partition if it is stored here, so that a later engine.Rows view includes its rows.
func openLocal(p *catalog.Partition) error {
	if _, err := p.Local(); !errors.Is(err, engine.ErrNoReplica) {
		return err
	}
	return nil
}

// PartitionWatch receives the committed records of a key range in one partition. It is not safe for concurrent use.
type PartitionWatch struct {
	t       *Table
	number  int32
	watcher *watch.Watcher
}

// WatchPartition returns a watch, which must be closed. A read after the call sees every record that the watch omits.
func (t *Table) WatchPartition(ctx context.Context, p *catalog.Partition, keys storetype.KeyRange) (*PartitionWatch, error) {
	if err := t.set.opts.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer t.set.opts.Calls.End()
	from, err := p.End(ctx, true)
	if err != nil {
		return nil, err
	}
	watcher, err := t.watch(p.Number, []engine.Partition{p.At})
	if err != nil {
		return nil, err
	}
	w := &PartitionWatch{t, p.Number, watcher}
	watcher.OmitAdvanced()
	anyLogStart := []base.Offset{math.MaxInt64}
	if err := watcher.Start(keys, []base.Offset{from}, anyLogStart, nil); err != nil {
		w.Close()
		return nil, w.translate(err)
	}
	return w, nil
}

// Next blocks until the next record, whose bytes the caller owns. Its errors are those of Changes.
func (w *PartitionWatch) Next(ctx context.Context) (engine.Record, error) {
	_, shared, err := w.watcher.Next(ctx)
	if err != nil {
		return engine.Record{}, w.translate(err)
	}
	r := w.t.changed(shared)
	r.Partition = w.number
	return r, nil
}

// translate is watchError for a watcher that knows the partition as its first.
func (w *PartitionWatch) translate(err error) error {
	if shared, ok := errors.AsType[*watch.ReadError](err); ok {
		read := *shared
		read.Partition = w.number
		err = &read
	}
	return w.t.watchError(err)
}

// Close releases the watch.
func (w *PartitionWatch) Close() { w.watcher.Close() }

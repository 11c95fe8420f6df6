package table

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/leatlog/leat/internal/engine"
)

// GetMany is Get for several keys. A missing row is the zero Record.
func (t *Table) GetMany(ctx context.Context, keys [][]byte, c Consistency) ([]engine.Record, error) {
	if err := t.set.opts.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer t.set.opts.Calls.End()
	var parts []engine.Partition // no other partition has to be available
	added := make(map[engine.Partition]bool)
	for _, key := range keys {
		p, err := t.PartitionOf(key)
		if err != nil {
			return nil, err
		}
		if !added[p.At] {
			added[p.At], parts = true, append(parts, p.At)
		}
	}
	s, err := t.snapshot(ctx, c)
	if err != nil {
		return nil, err
	}
	var rows []engine.Record
	err = s.confirm(parts, t.RowReads(slices.Values(keys)))
	if err == nil {
		rows, err = ReadEach(keys, s.Row)
	}
	if err := cmp.Or(err, s.Close()); err != nil {
		return nil, err
	}
	return rows, nil
}

// ReadEach calls read with each key and those that follow it. A missing row is the zero Record.
func ReadEach(keys [][]byte, read func(key []byte, following iter.Seq[[]byte]) (engine.Record, bool, error)) ([]engine.Record, error) {
	rows := make([]engine.Record, len(keys))
	for i, key := range keys {
		row, ok, err := read(key, slices.Values(keys[i+1:]))
		if err != nil {
			return nil, err
		}
		if ok {
			rows[i] = row
		}
	}
	return rows, nil
}

// RowReads returns the reads of some keys, without those that no row can have. It returns nil for nil.
func (t *Table) RowReads(keys iter.Seq[[]byte]) iter.Seq[engine.Read] {
	if keys == nil {
		return nil
	}
	return func(yield func(engine.Read) bool) {
		for key := range keys {
			if p, err := t.PartitionOf(key); err == nil && !yield(engine.RowRead(p.At, key)) {
				return
			}
		}
	}
}

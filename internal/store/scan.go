package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// scanIndex calls fn for the index entries with base offsets in [lo, hi) until it returns false.
// The entry is valid only during the call.
func (p *Partition) scanIndex(lo, hi base.Offset, fn func(at base.Offset, e *layout.IndexEntry) bool) (err error) {
	if err := p.store.beginRead(); err != nil {
		return err
	}
	defer p.store.endRead()
	defer p.recoverPanic(&err)
	defer p.guardImport(&err)()
	if err != nil {
		return err
	}
	it, err := p.store.db.NewIter(&pebble.IterOptions{
		LowerBound: keys.Entry(keys.KindIndex, p.id, lo),
		UpperBound: keys.Entry(keys.KindIndex, p.id, hi),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var e layout.IndexEntry
	for ok := it.First(); ok; ok = it.Next() {
		at := keys.EntryOffset(it.Key())
		v, err := it.ValueAndErr()
		if err != nil {
			return fmt.Errorf("reading the index entry of offset %d: %w", at, err)
		}
		if err := e.Decode(v); err != nil {
			return &CorruptBatchError{p.id, at, err}
		}
		if !fn(at, &e) {
			return nil
		}
	}
	return it.Error()
}

// storedBatch is a batch and its index entry. The bytes are valid only during the callback that
// receives them.
type storedBatch struct {
	at     base.Offset
	header recordbatch.Header
	bytes  []byte
	entry  *layout.IndexEntry
}

// scanBatches calls fn for each verified batch, from the batch that contains lo up to hi, until fn
// returns false.
func (p *Partition) scanBatches(lo, hi base.Offset, fn func(b storedBatch) (bool, error)) (err error) {
	if err := p.store.beginRead(); err != nil {
		return err
	}
	defer p.store.endRead()
	defer p.recoverPanic(&err)
	if p.sh != nil {
		return p.scanReplicated(lo, hi, fn)
	}
	data, err := p.store.newDataIter(p.store.db, p.bounds(keys.KindData, 0, hi))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, data.Close()) }()
	// A clone has the same view, regardless of concurrent trims.
	index, err := data.Clone(pebble.CloneOptions{IterOptions: p.bounds(keys.KindIndex, 0, hi)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, index.Close()) }()
	ok := data.SeekLT(keys.Entry(keys.KindData, p.id, lo+1)) || data.First()
	var e layout.IndexEntry
	for seek := true; ok; ok = data.Next() {
		at := keys.EntryOffset(data.Key())
		v, err := data.batch()
		h, err := p.verified(data.Key(), v, err)
		if err != nil {
			return err
		}
		if h.NextOffset() <= lo {
			continue
		}
		found := false
		if seek {
			found = index.SeekGE(keys.Entry(keys.KindIndex, p.id, at))
			seek = false
		} else {
			found = index.Next()
		}
		if !found || keys.EntryOffset(index.Key()) != at {
			return &CorruptBatchError{p.id, at, errors.Join(errors.New("batch has no index entry"), index.Error())}
		}
		iv, err := index.ValueAndErr()
		if err == nil {
			err = e.Decode(iv)
		}
		if err != nil {
			return &CorruptBatchError{p.id, at, err}
		}
		if more, err := fn(storedBatch{at: at, header: h, bytes: v, entry: &e}); err != nil || !more {
			return err
		}
	}
	return data.Error()
}

// bounds returns the iterator bounds for the entries of one kind in [lo, hi).
func (p *Partition) bounds(kind byte, lo, hi base.Offset) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: keys.Entry(kind, p.id, lo), UpperBound: keys.Entry(kind, p.id, hi)}
}

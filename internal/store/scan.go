package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// scanIndex calls fn for the index entries with base offsets in [lo, hi) until it returns false.
// The entry is valid only during the call.
func (p *Partition) scanIndex(lo, hi base.Offset, fn func(at base.Offset, e *layout.IndexEntry) bool) (err error) {
	if err := p.store.BeginRead(); err != nil {
		return err
	}
	defer p.store.EndRead()
	defer p.recoverPanic(&err)
	defer p.guardImport(&err)()
	if err != nil {
		return err
	}
	it, err := p.store.KV().NewIter(&pebble.IterOptions{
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
			return &storetype.CorruptBatchError{Partition: p.id, Offset: at, Cause: err}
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
	// remote means that the batch is in remote storage. bytes is then its reference, and header has only its offsets.
	remote bool
}

// scanBatches calls fn for each verified batch, from the batch that contains lo up to hi, until fn
// returns false. It fails at a batch in remote storage.
func (p *Partition) scanBatches(lo, hi base.Offset, fn func(b storedBatch) (bool, error)) error {
	return p.scanStored(lo, hi, func(b storedBatch) (bool, error) {
		if b.remote {
			return false, fmt.Errorf("%w: the batch at offset %d is in tiered storage, where it cannot be compacted", errors.ErrUnsupported, b.at)
		}
		return fn(b)
	})
}

// scanStored is scanBatches, but also passes the batches in remote storage, which it does not download.
func (p *Partition) scanStored(lo, hi base.Offset, fn func(b storedBatch) (bool, error)) (err error) {
	if err := p.store.BeginRead(); err != nil {
		return err
	}
	defer p.store.EndRead()
	defer p.recoverPanic(&err)
	if p.sh != nil {
		return p.scanReplicated(lo, hi, fn)
	}
	data, err := p.store.NewDataIter(p.store.KV(), p.bounds(keys.KindData, 0, hi))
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
		b := storedBatch{at: at, entry: &e}
		_, b.remote = data.RemoteRef()
		if b.remote {
			b.bytes = data.Value()
		} else {
			b.bytes, err = data.Batch()
			b.header, err = p.verified(data, b.bytes, err)
			if err != nil {
				return err
			}
			if b.header.NextOffset() <= lo {
				continue
			}
		}
		found := false
		if seek {
			found = index.SeekGE(keys.Entry(keys.KindIndex, p.id, at))
			seek = false
		} else {
			found = index.Next()
		}
		if !found || keys.EntryOffset(index.Key()) != at {
			return &storetype.CorruptBatchError{Partition: p.id, Offset: at, Cause: errors.Join(errors.New("batch has no index entry"), index.Error())}
		}
		iv, err := index.ValueAndErr()
		if err == nil {
			err = e.Decode(iv)
		}
		if err != nil {
			return &storetype.CorruptBatchError{Partition: p.id, Offset: at, Cause: err}
		}
		if b.remote {
			b.header = (recordbatch.Header{BaseOffset: at, LastOffsetDelta: e.LastOffsetDelta})
			if b.header.NextOffset() <= lo {
				continue
			}
		}
		if more, err := fn(b); err != nil || !more {
			return err
		}
	}
	return data.Error()
}

// bounds returns the iterator bounds for the entries of one kind in [lo, hi).
func (p *Partition) bounds(kind byte, lo, hi base.Offset) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: keys.Entry(kind, p.id, lo), UpperBound: keys.Entry(kind, p.id, hi)}
}

// NextBatch returns the base offset of the first batch that begins after the given offset, or the
// high watermark if there is none. It reads only the index, so a reader can use it to skip a
// corrupt batch.
func (p *Partition) NextBatch(after base.Offset) (next base.Offset, err error) {
	if err := p.store.BeginRead(); err != nil {
		return 0, err
	}
	defer p.store.EndRead()
	hw := p.HighWatermark()
	if after >= hw {
		return hw, nil
	}
	defer p.guardImport(&err)()
	if err != nil {
		return 0, err
	}
	it, err := p.store.KV().NewIter(&pebble.IterOptions{
		LowerBound: keys.Entry(keys.KindIndex, p.id, after+1),
		UpperBound: keys.Entry(keys.KindIndex, p.id, hw),
	})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if it.First() {
		return keys.EntryOffset(it.Key()), nil
	}
	return hw, it.Error()
}

// EpochAt returns the leader epoch of the batch that contains an offset or, if none does, of the
// preceding batch. It returns -1 if there is no such batch.
func (p *Partition) EpochAt(offset base.Offset) (epoch base.LeaderEpoch, err error) {
	if err := p.store.BeginRead(); err != nil {
		return -1, err
	}
	defer p.store.EndRead()
	defer p.recoverPanic(&err)
	it, err := p.store.KV().NewIter(&pebble.IterOptions{
		LowerBound: keys.Entry(keys.KindIndex, p.id, 0),
		UpperBound: keys.Entry(keys.KindIndex, p.id, offset+1),
	})
	if err != nil {
		return -1, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if !it.Last() {
		return -1, it.Error()
	}
	var e layout.IndexEntry
	if err := e.Decode(it.Value()); err != nil {
		return -1, &storetype.CorruptBatchError{Partition: p.id, Offset: keys.EntryOffset(it.Key()), Cause: err}
	}
	return e.Epoch, nil
}

// EpochEnd returns the largest leader epoch at or below epoch that has batches, and its end offset:
// the start of the next epoch, or the high watermark (OffsetForLeaderEpoch, KIP-101).
//
// If all such batches were removed, it returns the given epoch and the offset at which the log
// continues, like Kafka's LeaderEpochFileCache.endOffsetFor. Returning -1 would signal data loss
// and make the client skip unread records. For a negative (undefined) epoch it returns -1, -1.
func (p *Partition) EpochEnd(epoch base.LeaderEpoch) (at base.LeaderEpoch, end base.Offset, err error) {
	if err := p.store.BeginRead(); err != nil {
		return -1, -1, err
	}
	defer p.store.EndRead()
	defer p.recoverPanic(&err)
	defer p.guardImport(&err)()
	if err != nil {
		return -1, -1, err
	}
	if epoch < 0 {
		return -1, -1, nil
	}
	lo, hi := p.LogStart(), p.HighWatermark()
	it, err := p.store.KV().NewIter(&pebble.IterOptions{
		LowerBound: keys.Entry(keys.KindIndex, p.id, 0),
		UpperBound: keys.Entry(keys.KindIndex, p.id, hi),
	})
	if err != nil {
		return -1, -1, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	var e layout.IndexEntry
	var bad error
	key := keys.Entry(keys.KindIndex, p.id, 0)
	decode := func() bool {
		if err := e.Decode(it.Value()); err != nil {
			bad = &storetype.CorruptBatchError{Partition: p.id, Offset: keys.EntryOffset(it.Key()), Cause: err}
		}
		return bad == nil
	}
	// Epochs never decrease from one batch to the next.
	found := searchOffsets(lo, hi, func(at base.Offset) bool {
		if bad != nil {
			return true
		}
		keys.PutEntry(key, keys.KindIndex, p.id, at)
		if !it.SeekGE(key) {
			bad = it.Error() // the next seek would clear the error
			return true
		}
		return !decode() || e.Epoch > epoch
	})
	if bad != nil {
		return -1, -1, bad
	}
	end = hi
	keys.PutEntry(key, keys.KindIndex, p.id, found)
	if it.SeekGE(key) {
		end = keys.EntryOffset(it.Key())
	} else if err := it.Error(); err != nil {
		return -1, -1, err
	}
	if !it.SeekLT(key) {
		return epoch, end, it.Error()
	}
	if !decode() {
		return -1, -1, bad
	}
	if e.Epoch > epoch { // the log starts within a batch of a later epoch
		return epoch, lo, nil
	}
	return e.Epoch, end, nil
}

// searchOffsets is sort.Search for the offsets in [lo, hi), whose number may exceed a 32-bit int.
func searchOffsets(lo, hi base.Offset, reached func(base.Offset) bool) base.Offset {
	for lo < hi {
		if mid := lo + (hi-lo)/2; reached(mid) {
			hi = mid
		} else {
			lo = mid + 1
		}
	}
	return lo
}

package store

import (
	"errors"
	"sort"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// EpochAt returns the leader epoch of the batch that contains an offset or, if none does, of the
// preceding batch. It returns -1 if there is no such batch.
func (p *Partition) EpochAt(offset base.Offset) (epoch base.LeaderEpoch, err error) {
	if err := p.store.beginRead(); err != nil {
		return -1, err
	}
	defer p.store.endRead()
	defer p.recoverPanic(&err)
	it, err := p.store.db.NewIter(&pebble.IterOptions{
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
		return -1, &CorruptBatchError{p.id, keys.EntryOffset(it.Key()), err}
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
	if err := p.store.beginRead(); err != nil {
		return -1, -1, err
	}
	defer p.store.endRead()
	defer p.recoverPanic(&err)
	defer p.guardImport(&err)()
	if err != nil {
		return -1, -1, err
	}
	if epoch < 0 {
		return -1, -1, nil
	}
	lo, hi := p.LogStart(), p.HighWatermark()
	it, err := p.store.db.NewIter(&pebble.IterOptions{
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
			bad = &CorruptBatchError{p.id, keys.EntryOffset(it.Key()), err}
		}
		return bad == nil
	}
	// Epochs never decrease from one batch to the next.
	i := sort.Search(int(hi-lo), func(i int) bool {
		if bad != nil {
			return true
		}
		keys.PutEntry(key, keys.KindIndex, p.id, lo+base.Offset(i))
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
	keys.PutEntry(key, keys.KindIndex, p.id, lo+base.Offset(i))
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

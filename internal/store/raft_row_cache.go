package store

import (
	"encoding/binary"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// The row cache holds the committed rows of a replicated partition that updates have read, so that
// neither the function nor the validation on each replica has to read the database again.
//
//   - Only an Apply writes these entries, so each is the latest version of its row.
//   - Their clock is the partition's RowsState.Changed, which a RowView finds in its snapshot.
//   - Their keys start with partitionRows.cacheID. Reloading the partition, after a discarded Apply or a
//     Raft snapshot, therefore hides all earlier entries.
//   - Trims and compaction leave them alone, because they remove only rows that already count as absent.

// appendCacheKey appends the cache key of a row to b. No Pebble key starts with 0.
func (r *partitionRows) appendCacheKey(b, key []byte) []byte {
	return append(binary.BigEndian.AppendUint64(append(b, 0), r.cacheID), key...)
}

// cachedReplicatedRow returns the encoded row of a key in the view, which is empty if there is none. ok is
// false if the database must be read.
func (v *RowView) cachedReplicatedRow(p *Partition, key []byte) (row []byte, ok bool) {
	// In this order: an import replaces the stored rows, then p.rows, and then ends.
	if p.sh.importing() {
		return nil, false
	}
	r := p.rows.Load()
	if r == nil || v.serial <= r.gaps.loaded {
		return nil, false
	}
	var buf [keys.RowLen + 64]byte
	return v.s.rows.cache.Get(nil, r.appendCacheKey(buf[:0], key), uint64(v.changed[p]), r.cacheGeneration.Load())
}

// rowVersion returns the version of a committed row, including the writes of the Apply.
func (a *Apply) rowVersion(p *Partition, key []byte) (rowAt, error) {
	r, cache := p.rows.Load(), &a.s.rows.cache
	if r.fresh {
		r.fresh = false
		r.cacheGeneration.Store(cache.Generation())
	}
	a.key = r.appendCacheKey(a.key[:0], key)
	row, ok := cache.Get(a.value[:0], a.key, math.MaxUint64, r.cacheGeneration.Load())
	if a.value = row; !ok {
		var err error
		if row, _, err = a.s.getFrom(a.rowsBatch(), keys.AppendRow(nil, p.id, key)); err != nil {
			return noRow, err
		}
		cache.Put(a.key, row, uint64(r.Changed))
	}
	if len(row) == 0 {
		return noRow, nil
	}
	return decodeRowAt(row)
}

// commitRow writes the committed row of a key, for the batch or marker at an offset.
func (a *Apply) commitRow(t *touched, key []byte, row *layout.Row, at base.Offset) error {
	r := t.p.rows.Load()
	row.VisibleAt, r.fresh, t.rowsChanged = at, false, true
	a.s.rowChanges.add(r, key, at)
	a.key = keys.AppendRow(a.key[:0], t.p.id, key)
	value, err := t.p.setRow(a.rowsBatch(), a.key, row)
	a.key = r.appendCacheKey(a.key[:0], key)
	a.s.rows.cache.Replace(a.key, value, uint64(r.Changed), r.cacheGeneration.Load())
	return err
}

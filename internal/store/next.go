package store

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

// NextBatch returns the base offset of the first batch that begins after the given offset, or the
// high watermark if there is none. It reads only the index, so a reader can use it to skip a
// corrupt batch.
func (p *Partition) NextBatch(after base.Offset) (next base.Offset, err error) {
	if err := p.store.beginRead(); err != nil {
		return 0, err
	}
	defer p.store.endRead()
	hw := p.HighWatermark()
	if after >= hw {
		return hw, nil
	}
	defer p.guardImport(&err)()
	if err != nil {
		return 0, err
	}
	it, err := p.store.db.NewIter(&pebble.IterOptions{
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

package store

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
)

// SetPlacement makes Store.Append reject values whose keys belong in another partition, while the
// partition keeps rows. Producers check placement first; this check catches batches that were in
// flight when the topic became a table. Replicated partitions ignore it, because every build must
// apply a command identically.
func (p *Partition) SetPlacement(at recordbatch.Placement) { p.placement.Store(&at) }

// MisplacedKey returns the key of a row that belongs in another partition, or nil if there is none.
// Rows of open transactions count. It scans all rows of the partition.
func (p *Partition) MisplacedKey(at recordbatch.Placement) (key []byte, err error) {
	s := p.store
	if err := s.beginRead(); err != nil {
		return nil, err
	}
	defer s.endRead()
	defer p.recoverPanic(&err)
	if err := p.rowsSince(0); err != nil {
		return nil, err
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: keys.AppendRow(nil, p.id, nil), UpperBound: append(keys.Partition(keys.KindRows, p.id), keys.RowReads)})
	if err != nil {
		return nil, s.readError("rows", err)
	}
	defer func() { err = errors.Join(err, s.readError("rows", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		prefix := keys.OpenRowLen
		if keys.IsRow(it.Key()) {
			prefix = keys.RowLen
		}
		if at.Holds(it.Key()[prefix:]) {
			continue
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return nil, s.readError("rows", err)
		}
		row, err := decodeRowAt(v)
		if err != nil {
			return nil, err
		}
		if !row.deleted && row.offset >= p.LogStart() {
			return append([]byte{}, it.Key()[prefix:]...), nil
		}
	}
	return nil, nil
}

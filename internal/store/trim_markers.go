package store

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
)

// deletedMarkers is the offsets [from, to) before the log start offset that had only transaction markers and aborted
// records. A consumer commits the offset after its last record, which is often that of a marker. It has missed
// nothing if a trim deletes that marker. The range is stored as
//
//	uvarint  from
//	uvarint  to
//
// Earlier versions trim without updating it, so it is valid only while to is the log start offset.
type deletedMarkers struct{ from, to base.Offset }

func (m *deletedMarkers) encode() []byte {
	return binfmt.AppendUvarints(nil, uint64(m.from), uint64(m.to))
}

// markerBatchesMax limits the index entries that a trim reads to find its deletedMarkers.
const markerBatchesMax = 1 << 16

// RecordsFrom returns the lowest offset from which no record has been deleted, apart from transaction markers and
// aborted records. It is at most the log start offset, and Read accepts it.
func (p *Partition) RecordsFrom() base.Offset {
	start := p.LogStart()
	if m := p.deletedMarkers.Load(); m != nil && m.to == start {
		return m.from
	}
	return start
}

// pastDeletedMarkers returns the offset at which a read from an offset begins.
func (p *Partition) pastDeletedMarkers(from base.Offset) base.Offset {
	if m := p.deletedMarkers.Load(); m != nil && m.from <= from && from < m.to {
		return m.to
	}
	return from
}

// markersBelow returns the deletedMarkers after a trim to an offset. An offset that the index lacks counts as a record.
func (p *Partition) markersBelow(to base.Offset) (*deletedMarkers, error) {
	m := &deletedMarkers{from: to, to: to}
	err := p.scanTimes(func(t *timeScan) error {
		// The scan runs backwards, so it meets the marker of a transaction before its records.
		aborted := make(map[int64]bool)
		for ok := t.before(to); ok && t.read <= markerBatchesMax; ok = t.prev() {
			if t.e.Txn.IsMarker() {
				aborted[t.e.ProducerID] = t.e.Txn == layout.TxnAbort
			}
			isAborted := t.e.Txn == layout.TxnData && aborted[t.e.ProducerID]
			hasRecords := !t.e.Txn.IsMarker() && !isAborted
			if hasRecords || t.e.LastOffset(t.at)+1 != m.from {
				break
			}
			m.from = t.at
		}
		return nil
	})
	// The last trim has deleted markers, and no record has followed them.
	if last := p.deletedMarkers.Load(); last != nil && m.from == last.to {
		m.from = last.from
	}
	return m, err
}

// storeDeletedMarkers adds the result of markersBelow to the write of its trim. Readers may pass these offsets even
// before that write, because they hold no records.
func (p *Partition) storeDeletedMarkers(b *kv.Batch, m *deletedMarkers) error {
	if m.from == m.to {
		return nil
	}
	p.deletedMarkers.Store(m)
	return b.Set(keys.DeletedMarkers(p.id), m.encode())
}

func (p *Partition) loadDeletedMarkers(db kv.Reader) error {
	p.deletedMarkers.Store(nil)
	if p.app.LogStart == 0 {
		return nil
	}
	v, _, err := p.store.GetKeyFrom(db, keys.DeletedMarkers(p.id))
	if err != nil {
		return err
	}
	d := binfmt.NewDecoder(v)
	m := &deletedMarkers{from: d.Offset(), to: d.Offset()}
	if !d.Failed() && m.to == p.app.LogStart {
		p.deletedMarkers.Store(m)
	}
	return nil
}

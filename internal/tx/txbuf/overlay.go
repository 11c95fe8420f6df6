package txbuf

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/tx/turn"
)

// Claim returns the rows that the transaction has read or written. It must be called before EndReads.
func (u *Buffer) Claim() turn.Claim {
	claim := make(turn.Claim, 0, len(u.rows.list))
	for i := range u.rows.list {
		if r := &u.rows.list[i]; r.newest > 0 || r.read != unread {
			claim = append(claim, turn.Row(r.in.ID(), r.key, r.newest > 0))
		}
	}
	for p, read := range u.rangesRead() {
		if len(read.Keys) == 0 {
			claim = append(claim, turn.Span{Partition: p.ID()})
		}
		for _, keys := range read.Keys {
			claim = append(claim, turn.Span{Partition: p.ID(), From: keys.From, To: keys.To})
		}
	}
	for p := range u.reads.last {
		claim = append(claim, turn.Span{Partition: p.ID(), Write: u.parts[p] != nil})
	}
	return claim
}

// ReadsOnlyRows reports whether the read set consists of individual rows.
func (u *Buffer) ReadsOnlyRows() bool {
	return len(u.reads.ranges)+len(u.reads.tables)+len(u.reads.last) == 0
}

// Overlay combines transactions that run one after another into one commit. It is a view of the tables
// whose Row method also returns the writes of the transactions added so far, with Offset -1. It is not
// safe for concurrent use.
type Overlay struct {
	snapshot
	Batches *Batches

	written map[nestedRow]storetype.Row
}

// snapshot names the view below an Overlay, since Rows is also one of its methods.
type snapshot = engine.Rows

// Overlay returns an empty Overlay on a view, which the caller must close.
func (s *Factory) Overlay(view engine.Rows) *Overlay {
	return &Overlay{snapshot: view, Batches: s.Batches(), written: make(map[nestedRow]storetype.Row)}
}

// Row implements engine.Rows.
func (o *Overlay) Row(p engine.Partition, key []byte) (storetype.Row, bool, error) {
	if row, ok := o.written[nestedRow{p, string(key)}]; ok {
		return row.Clone(), row.Value != nil, nil
	}
	return o.snapshot.Row(p, key)
}

// Close implements engine.Rows. It leaves the view open for the next transaction.
func (o *Overlay) Close() error { return nil }

// Fits reports whether u can be added: it has read only single rows, and the commit stays within the
// limits of one transaction.
func (o *Overlay) Fits(u *Buffer) bool {
	return u.ReadsOnlyRows() && len(o.Batches.seen.Rows)+u.reads.single <= rowsReadMax &&
		o.Batches.Fits(u) && o.Batches.Bytes()+u.bytes <= BytesMax
}

// Add adds a transaction that has read from o and fits. Its records must not be modified afterwards.
// After an error, o is unusable.
func (o *Overlay) Add(u *Buffer) error {
	for i := range u.rows.list {
		r := &u.rows.list[i]
		row := nestedRow{r.in, string(r.key)}
		if _, ok := o.written[row]; ok {
			r.read = unread // the value comes from the same commit, so no other writer can invalidate it
		}
		if r.newest > 0 {
			o.written[row] = u.records[r.newest-1].asRow()
		}
	}
	return o.Batches.Add(u)
}

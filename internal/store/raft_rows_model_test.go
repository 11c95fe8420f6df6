package store

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/layout"
)

// tableModel models a replicated table's rows and row locks. It is nil for a partition that is not
// a table.
type tableModel struct {
	rows    map[string]rowAt // including deleted rows
	changed base.Offset      // offset of the last batch or marker that changed rows, or -1
	held    map[int64]*heldModel
	changes []modelChange
}

// heldModel models the locks of a producer's open transaction.
type heldModel struct {
	epoch  int16 // epoch of the reads, or -1
	reads  map[string]bool
	ranges bool
	writes map[string]rowAt
}

func newTableModel() *tableModel {
	return &tableModel{rows: map[string]rowAt{}, changed: -1, held: map[int64]*heldModel{}}
}

// read returns the offset of a key's row, or -1.
func (m *tableModel) read(key string, start base.Offset) base.Offset {
	if r, ok := m.rows[key]; ok && !r.deleted && r.offset >= start {
		return r.offset
	}
	return -1
}

// admit checks an otherwise valid request against the rows and locks.
func (m *tableModel) admit(a txnRequest, start base.Offset) error {
	if m == nil || a.kind == layout.TxnNone {
		return nil
	}
	if h := m.held[a.producer]; h != nil && h.epoch >= 0 {
		switch {
		case a.epoch < h.epoch, a.kind.IsMarker() && a.newEpoch && a.epoch == h.epoch:
			return storetype.ErrInvalidProducerEpoch
		case a.epoch > h.epoch && !a.kind.IsMarker():
			return storetype.ErrInvalidTransactionState
		}
	}
	if a.update == nil {
		return nil
	}
	for _, c := range a.update.Rows {
		// Removal by a trim is not a conflict.
		if now := m.read(string(c.Key), start); now != c.Offset && (now >= 0 || c.Offset >= start) {
			return storetype.ErrRowChanged
		}
	}
	if a.update.Ranges && m.changed > a.update.Newest {
		return storetype.ErrRowChanged
	}
	for id, h := range m.held {
		if id == a.producer {
			continue
		}
		for _, c := range a.update.Rows {
			if _, ok := h.writes[string(c.Key)]; ok {
				return storetype.ErrRowChanged
			}
		}
		if a.update.Ranges && len(h.writes) > 0 {
			return storetype.ErrRowChanged
		}
		for _, r := range a.records {
			if _, ok := h.writes[r.key]; ok || h.reads[r.key] || h.ranges {
				return storetype.ErrRowChanged
			}
		}
	}
	return nil
}

// follow applies the effects of a stored request.
func (m *tableModel) follow(a txnRequest, at, start base.Offset) {
	if m == nil {
		return
	}
	if a.kind.IsMarker() {
		if h := m.held[a.producer]; h != nil && a.kind == layout.TxnCommit {
			for key, r := range h.writes {
				if now, ok := m.rows[key]; r.offset >= start && (!ok || now.offset < r.offset) {
					m.rows[key], m.changed = r, at
					m.changes = append(m.changes, modelChange{at, key})
				}
			}
		}
		delete(m.held, a.producer)
		return
	}
	if a.kind == layout.TxnNone {
		for i, r := range a.records {
			m.rows[r.key], m.changed = rowAt{at + base.Offset(i), r.value == "-"}, at
			m.changes = append(m.changes, modelChange{at, r.key})
		}
		return
	}
	h := m.held[a.producer]
	if h == nil {
		h = &heldModel{epoch: -1, reads: map[string]bool{}, writes: map[string]rowAt{}}
		m.held[a.producer] = h
	}
	for i, r := range a.records {
		h.writes[r.key] = rowAt{at + base.Offset(i), r.value == "-"}
	}
	if a.update != nil && (a.update.Ranges || len(a.update.Rows) > 0) {
		h.epoch, h.ranges = a.epoch, h.ranges || a.update.Ranges
		for _, c := range a.update.Rows {
			h.reads[string(c.Key)] = true
		}
	}
}

// hold is like append for a request without a batch.
func (m *txnModel) hold(a txnRequest) error {
	p := m.producer(a.producer)
	switch {
	case a.epoch < p.epoch:
		return storetype.ErrInvalidProducerEpoch
	case a.ended != p.ended:
		return storetype.ErrTransactionEnded
	case p.first >= 0 && a.epoch > p.epoch:
		return storetype.ErrInvalidTransactionState
	}
	err := m.table.admit(a, m.start)
	if err == nil {
		m.table.follow(a, -1, m.start)
	}
	return err
}

// decide turns a request into an update, usually with valid conditions.
func (x *raftTxnRun) decide(m *txnModel, q *txnRequest) {
	if q.kind != layout.TxnData || q.update != nil || x.r.IntN(3) == 0 {
		return
	}
	q.update = new(storetype.UpdateConditions)
	for range x.r.IntN(3) {
		key := fmt.Sprint("k", x.r.IntN(10))
		at := m.table.read(key, m.start)
		if x.r.IntN(10) == 0 {
			at = max(-1, at-1)
		}
		q.update.Rows = append(q.update.Rows, storetype.RowCondition{Key: []byte(key), Offset: at})
	}
	if x.r.IntN(8) == 0 {
		q.update.Ranges, q.update.Newest = true, m.next()-1-base.Offset(x.r.IntN(10)/9)
	}
	if x.r.IntN(4) == 0 {
		q.holds, q.records = true, nil
	}
}

// TestReplicatedTablesMetamorphic is TestReplicatedTransactionsMetamorphic with tables and updates
// that read rows. Rejections, rows and row locks must be the same on every replica, whatever its
// history.
func TestReplicatedTablesMetamorphic(t *testing.T) {
	testReplicatedTransactions(t, true)
}

// validLocks checks that the in-memory locks match the stored ones.
func (p *Partition) validLocks() error {
	a, err := p.store.BeginApply(p.sh.id)
	if err != nil {
		return err
	}
	r := p.rows.Load()
	was := r.locks
	r.locks = nil
	stored, err := a.rowLocks(p)
	if was == nil {
		was = stored
	}
	r.locks = was
	if err := errors.Join(err, a.Discard()); err != nil {
		return err
	}
	for id, h := range was.holders {
		if loaded := stored.holders[id]; loaded != nil { // only h counts overwritten rows
			h.pending.latest()
			loaded.pending.bytes = h.pending.bytes
		}
	}
	if !reflect.DeepEqual(was, stored) {
		return fmt.Errorf("held by %v in memory, by %v on disk", slices.Sorted(maps.Keys(was.holders)), slices.Sorted(maps.Keys(stored.holders)))
	}
	rows := 0
	for _, h := range was.holders {
		rows += len(h.rows)
	}
	if rows != was.written {
		return fmt.Errorf("%d rows are written by open transactions, counted %d", rows, was.written)
	}
	return nil
}

package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/layout"
)

// lastRecord returns the offset of the last committed record, including removed ones.
func (m *txnModel) lastRecord() base.Offset {
	for i, committed := range slices.Backward(m.counts()) {
		if committed {
			return m.log[i].next - 1
		}
	}
	return -1
}

// admitLast checks a condition on the last record, and starts tracking if it holds.
func (m *txnModel) admitLast(last storetype.LastRecord, producer int64) error {
	if m.tracksLast && last.Offset != m.lastRecord() || !m.tracksLast && last.Newest != m.next()-1 {
		return storetype.ErrRowChanged
	}
	for id, p := range m.producers {
		if p.first >= 0 && id != producer {
			return storetype.ErrRowChanged
		}
	}
	m.tracksLast = true
	return nil
}

// checkLastRecord compares RowView.LastRecord with the model.
func (m *txnModel) checkLastRecord(p *Partition) error {
	v := p.store.RowView()
	got, err := v.LastRecord(p)
	if err := errors.Join(err, v.Close()); err != nil {
		return err
	}
	want := storetype.LastRecord{Offset: m.lastRecord(), Newest: m.next() - 1}
	if !m.tracksLast {
		want.Offset = max(want.Offset, m.start-1)
		if got.Offset < m.compactedTo { // a later batch that compaction has removed may stand in
			want.Offset = max(want.Offset, got.Offset)
		}
	} else if format := p.store.Format(); format < db.FormatLastRecords {
		return fmt.Errorf("last record is tracked in format %d", format)
	}
	if got != want {
		return fmt.Errorf("last record is %+v, want %+v; tracked: %v", got, want, m.tracksLast)
	}
	return nil
}

// expect sometimes adds a condition on the last record to a request, usually a valid one.
func (x *raftTxnRun) expect(m *txnModel, q *txnRequest) {
	if q.kind != layout.TxnData || q.holds || x.r.IntN(4) > 0 {
		return
	}
	var u storetype.UpdateConditions // a repeated request shares its conditions
	if q.update != nil {
		u = *q.update
	}
	u.Last, q.update = &storetype.LastRecord{Offset: m.lastRecord(), Newest: m.next() - 1}, &u
	if x.r.IntN(5) == 0 && u.Last.Offset >= 0 {
		u.Last.Offset--
		u.Last.Newest--
	}
}

// modelChange is a change of a row by the batch or marker at an offset.
type modelChange struct {
	at  base.Offset
	key string
}

// randomRanges returns key ranges that may overlap or be empty, and the same as a condition.
func randomRanges(r *rand.Rand, newest base.Offset) ([]storetype.KeyRange, storetype.RangeCondition) {
	for {
		ranges := make([]storetype.KeyRange, 1+r.IntN(3))
		for i := range ranges {
			from := r.IntN(10)
			ranges[i] = storetype.KeyRange{From: fmt.Append(nil, "k", from), To: fmt.Append(nil, "k", from+r.IntN(3)), Reverse: r.IntN(2) == 0}
			switch r.IntN(12) {
			case 0:
				ranges[i].From = nil
			case 1:
				ranges[i].To = nil
			}
		}
		if merged := storetype.MergeKeyRanges(slices.Clone(ranges)); len(merged) > 0 {
			return ranges, storetype.RangeCondition{Newest: newest, Keys: merged}
		}
	}
}

// conflicts reports whether a row in the ranges has changed after newest, or another producer has a
// pending write to one.
func (m *tableModel) conflicts(ranges []storetype.KeyRange, newest base.Offset, producer int64) bool {
	read := func(key string) bool {
		return slices.ContainsFunc(ranges, func(k storetype.KeyRange) bool { return k.Contains([]byte(key)) })
	}
	for id, h := range m.held {
		for key := range h.writes {
			if id != producer && read(key) {
				return true
			}
		}
	}
	return slices.ContainsFunc(m.changes, func(c modelChange) bool { return c.at > newest && read(c.key) })
}

// checkRanges validates random reads on a replica. A conflict is never missed, and none is invented for
// a read since the replica's last Apply began at index from.
func (x *raftTxnRun) checkRanges(r *txnReplica, from base.RaftIndex) {
	id := txnPlainPartition + base.PartitionID(x.r.IntN(2))
	p, m, known := x.partition(r, id), x.at(id, r.applied), x.at(id, from).next()-1
	for range 4 {
		newest, producer := max(-1, known-base.Offset(x.r.IntN(2)*x.r.IntN(20))), int64(x.r.IntN(5))
		ranges, c := randomRanges(x.r, newest)
		err, want := p.Validate(Validation{Producer: producer, Ranges: &c}), m.table.conflicts(ranges, newest, producer)
		if got := errors.Is(err, storetype.ErrRowChanged); !got {
			x.ok(err)
		}
		if want && err == nil || !want && err != nil && newest == known {
			x.ok(fmt.Errorf("producer %d read %v at %d: %v, want a conflict: %v", producer, c.Keys, newest, err, want))
		}
	}
}

// commitAfterReads reads ranges or the last record, lets others append, and then commits a batch to
// another partition that depends on the read.
func (x *txnRun) commitAfterReads() {
	x.ok(x.m.checkLastRecord(x.p))
	last := storetype.LastRecord{Offset: x.m.lastRecord(), Newest: x.m.next() - 1}
	for range x.r.IntN(3) {
		x.append()
	}
	other, err := x.s.Partition(2)
	x.ok(err)
	a := keyed(x.t, nobody, 1, keyValue{key: "decided", value: "v"})
	a.Partition = other
	var want bool
	if x.rows && x.r.IntN(3) > 0 {
		ranges, c := randomRanges(x.r, last.Newest)
		a.Ranges, want = []storetype.RangeRead{{Partition: x.p, RangeCondition: c}}, x.m.table.conflicts(ranges, last.Newest, -1)
		x.say("read %v at %d", c.Keys, last.Newest)
	} else {
		a.Lasts, want = []storetype.LastRead{{Partition: x.p, LastRecord: last}}, x.m.admitLast(last, -1) != nil
		x.say("read the last record %+v", last)
	}
	x.ok(x.s.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
	if errors.Is(a.Err, storetype.ErrRowChanged) != want || !want && a.Err != nil {
		x.ok(fmt.Errorf("commit: %v, want a conflict: %v", a.Err, want))
	}
}

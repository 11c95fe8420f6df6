package store

import (
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
)

// commitCommand is a copy of a one-phase commit in the log of a raftTxnRun.
type commitCommand struct {
	commit  *storetype.ShardCommit
	parts   map[base.PartitionID]txnRequest
	fenced  bool
	encoded []byte

	repeated bool
	want     Receipt // zero unless this copy decides the commit
}

var errModelFenced = errors.New("fenced")

// proposeCommit commits an entry with a new one-phase commit, or with a late copy or an abort of an earlier one.
func (x *raftTxnRun) proposeCommit() {
	c := x.newCommit()
	var earlier []*commitCommand
	for _, e := range x.log[max(0, len(x.log)-40):] {
		if e.one != nil {
			earlier = append(earlier, e.one)
		}
	}
	if len(earlier) > 0 && x.r.IntN(3) == 0 {
		was := earlier[x.r.IntN(len(earlier))]
		if c.commit, c.parts = was.commit, was.parts; x.r.IntN(4) == 0 {
			c.commit, c.parts = &storetype.ShardCommit{Slot: was.commit.Slot, Sequence: was.commit.Sequence, Abort: true}, nil
		}
	}
	c.encoded, c.fenced = c.commit.AppendTo(nil), x.r.IntN(6) == 0
	last := x.decided[c.commit.Slot]
	if c.repeated = !c.fenced && slices.Compare(c.commit.Sequence[:], last[:]) <= 0; !c.fenced && !c.repeated {
		x.decided[c.commit.Slot], c.want = c.commit.Sequence, x.expectReceipt(c)
	}
	e := &txnCommand{one: c, now: x.clock}
	for id := range c.parts {
		e.applyCommit(id, &x.models[id])
	}
	x.log = append(x.log, e)
	x.say("entry %d: commit %v of slot %v, fenced %v: %+v", len(x.log)+1, c.commit.Sequence, c.commit.Slot, c.fenced, c.want)
}

// newCommit returns a commit that writes and reads one or both partitions, usually with valid conditions.
func (x *raftTxnRun) newCommit() *commitCommand {
	c := &commitCommand{commit: &storetype.ShardCommit{Slot: storetype.Slot{Node: 1, Number: x.r.Uint64N(3)}, Sequence: storetype.Sequence{0, 1, uint64(len(x.log) + 1)}},
		parts: make(map[base.PartitionID]txnRequest)}
	for _, n := range x.r.Perm(2)[:1+x.r.IntN(2)] {
		id := txnPlainPartition + base.PartitionID(n)
		m := &x.models[id]
		q := txnRequest{kind: layout.TxnData, producer: recordbatch.NoProducerID, epoch: -1, seq: -1}
		for range 1 + x.r.IntN(3) {
			x.values++
			q.records = append(q.records, keyValue{key: fmt.Sprint("k", x.r.IntN(10)), value: fmt.Sprintf("v%0*d", 1+x.r.IntN(300), x.values)})
		}
		x.expect(m, &q)
		if x.tables {
			x.decide(m, &q)
		}
		part := storetype.CommitPart{Partition: id, Conditions: q.update}
		if q.kind = layout.TxnNone; !q.holds {
			part.Batch = q.build(x.t).Batch
		}
		c.commit.Parts, c.parts[id] = append(c.commit.Parts, part), q
	}
	return c
}

// expectReceipt returns the receipt of a commit that no earlier copy has decided.
func (x *raftTxnRun) expectReceipt(c *commitCommand) Receipt {
	r := Receipt{Sequence: c.commit.Sequence, Outcome: Committed}
	if c.commit.Abort {
		r.Outcome = Aborted
	}
	for _, p := range c.commit.Parts {
		m, q := x.models[p.Partition], c.parts[p.Partition] // a copy, because admitLast starts tracking
		q.kind = layout.TxnData                             // conflicts like a transaction that has no locks
		if m.table.admit(q, m.start) != nil || q.update != nil && q.update.Last != nil && m.admitLast(*q.update.Last, q.producer) != nil {
			return Receipt{Sequence: r.Sequence, Outcome: Conflicted}
		}
		if p.Batch != nil {
			r.Batches = append(r.Batches, StoredBatch{m.next(), 5})
		}
	}
	return r
}

// applyCommit changes the model of a partition as the entry's commit does.
func (c *txnCommand) applyCommit(id base.PartitionID, m *txnModel) {
	q, ok := c.one.parts[id]
	if !ok || q.holds || c.one.want.Outcome != Committed {
		return
	}
	at := m.next()
	m.log = append(m.log, txnModelBatch{q, at, at + base.Offset(len(q.records))})
	m.table.follow(q, at, m.start)
	m.appendedAt, m.tracksLast = max(m.appendedAt, c.now), m.tracksLast || q.update != nil && q.update.Last != nil
}

// commitEntry returns the entry of an encoded commit.
func commitEntry(at base.RaftIndex, encoded []byte) LogEntry {
	e, head := LogEntry{Index: at, Parts: CommitPayloads(encoded)}, len(encoded)
	for _, p := range e.Parts {
		head -= p.Size
	}
	e.Head, e.Payload = encoded[:head], encoded[head:]
	return e
}

// applyCommitEntry applies the entry at i, and compares its result with the model's.
func (x *raftTxnRun) applyCommitEntry(a *Apply, i base.RaftIndex) error {
	e := x.log[i-2]
	c, cmd := e.one, CommitCommand{Encoded: e.one.encoded, Position: i, Epoch: 1, NowMillis: e.now}
	if c.fenced {
		cmd.Refuse = errModelFenced
	}
	repeated, err := a.Update(cmd)
	if err != cmd.Refuse || repeated != c.repeated {
		return fmt.Errorf("entry %d: repeated %v, %w; want %v, %v", i, repeated, err, c.repeated, cmd.Refuse)
	}
	if c.want.Outcome == 0 {
		return nil
	}
	got, err := a.s.receiptFrom(a.rowsBatch(), receiptKey(txnShard, c.commit.Slot))
	if err == nil && (got.Sequence != c.want.Sequence || got.Outcome != c.want.Outcome || !slices.Equal(got.Batches, c.want.Batches)) {
		err = fmt.Errorf("entry %d: receipt %+v, want %+v", i, got, c.want)
	}
	return err
}

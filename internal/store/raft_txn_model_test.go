package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/layout"
)

// txnCommand is a committed entry of a shard whose partitions have transactions.
type txnCommand struct {
	p     base.PartitionID
	q     txnRequest
	batch *storetype.Append // nil for a trim
	to    base.Offset       // trim offset
	now   int64
	one   *commitCommand // if not nil, only now is used besides

	at  base.Offset
	dup bool
	err error
}

func (c *txnCommand) apply(m *txnModel) (base.Offset, bool, error) {
	if c.trims() {
		m.start = max(m.start, c.to)
		return m.start, false, nil
	}
	return m.appendAt(c.q, c.now)
}

func (c *txnCommand) trims() bool { return c.batch == nil && !c.q.holds }

// txnReplica is one of three stores that apply the same entries at their own pace.
type txnReplica struct {
	disk    *faultdisk.Mem
	s       *Store
	applied base.RaftIndex
}

const (
	txnShard base.ShardID = 16
	// txnPlainPartition is compared byte for byte. Each replica compacts txnCompactedPartition
	// independently.
	txnPlainPartition     base.PartitionID = 1
	txnCompactedPartition base.PartitionID = 2
)

type raftTxnRun struct {
	txnRun                  // for its requests and history
	models    [3]txnModel   // by partition, as of all committed entries
	log       []*txnCommand // [i] is entry i+2; entry 1 creates the partitions
	replicas  [3]txnReplica
	clock     int64
	tables    bool // the partitions are tables
	trimEvery int  // average number of entries per trim
	// compactedTo is the highest of any replica, by partition. A transfer passes compacted batches on.
	compactedTo [3]base.Offset
	decided     map[storetype.Slot]storetype.Sequence // the latest one-phase commits
}

// TestReplicatedTransactionsMetamorphic runs transactional producers and one-phase commits, with delayed and duplicated
// requests. Three replicas apply the entries in groups of any size, with Raft snapshots during open
// transactions, crashes, compactions and log truncation. Each replica must match the model at its
// index, and all must be equal at the end.
func TestReplicatedTransactionsMetamorphic(t *testing.T) {
	testReplicatedTransactions(t, false)
}

func testReplicatedTransactions(t *testing.T, tables bool) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		x := newRaftTxnRun(t, seed, tables)
		x.run([]weighted{{40, x.propose}, {25, x.proposeCommit}, {30, x.applySome}, {8, x.readSome}, {5, x.compactSome}, {4, x.shorten}, {3, x.crashOne}, {3, x.snapshot}})
	})
}

func newRaftTxnRun(t *testing.T, seed uint64, tables bool) *raftTxnRun {
	x := &raftTxnRun{clock: 1_700_000_000_000, tables: tables, trimEvery: 15, decided: make(map[storetype.Slot]storetype.Sequence)}
	x.t, x.r, x.now = t, rand.New(rand.NewPCG(seed, 3)), time.UnixMilli(x.clock)
	x.opts = db.Options{
		Dir: "log", CacheBytes: 1 << 20, MemTableBytes: 64 << 10,
		TailCacheBytes: []int64{1, 1 << 10, 1 << 20}[x.r.IntN(3)], ApartBytes: []int{0, 200}[x.r.IntN(2)],
	}
	for i := range x.models {
		x.models[i] = *x.model()
	}
	for i := range x.replicas {
		x.openReplica(&x.replicas[i], faultdisk.NewMem())
		x.ok(x.replicas[i].s.SetBootstrap(txnShard, 1, []byte("b")))
	}
	return x
}

// run runs random operations, and then compares the replicas at the last index.
func (x *raftTxnRun) run(ops []weighted) {
	for range *metaSteps / 4 {
		pickWeighted(x.r, ops)()
	}
	var sums [3][32]byte
	for i := range x.replicas {
		r := &x.replicas[i]
		for end := base.RaftIndex(len(x.log) + 1); r.applied < end; {
			x.applyTo(r, end) // may discard instead
		}
		x.checkReplica(r)
		sums[i] = hashOf(x.t, r.s, txnShard, func(id base.PartitionID) bool { return id == txnCompactedPartition })
	}
	if sums[0] != sums[1] || sums[1] != sums[2] {
		x.ok(errors.New("the replicas differ"))
	}
	for i := range x.replicas {
		x.ok(x.replicas[i].s.Close())
	}
}

func (x *raftTxnRun) openReplica(r *txnReplica, disk *faultdisk.Mem) {
	x.opts.FS, r.disk = disk, disk
	s, err := Open(x.opts)
	x.ok(err)
	r.s = s
	r.applied, err = s.AppliedIndex(txnShard)
	x.ok(err)
}

// pick returns a replica.
func (x *raftTxnRun) pick() *txnReplica { return &x.replicas[x.r.IntN(len(x.replicas))] }

// propose commits entries.
func (x *raftTxnRun) propose() {
	for range 1 + x.r.IntN(4) {
		// Leaders' clocks are skewed, and producers may be idle for a long time.
		c := &txnCommand{p: txnPlainPartition + base.PartitionID(x.r.IntN(2)), now: x.clock + x.r.Int64N(7_200_000) - 3_600_000}
		if x.r.IntN(8) == 0 {
			x.clock += x.r.Int64N(20 * 3_600_000)
		}
		m := &x.models[c.p]
		if x.r.IntN(x.trimEvery) == 0 {
			c.to = m.start + base.Offset(x.r.Int64N(int64(m.next()-m.start)/2+1))
		} else {
			c.q = x.request(m)
			if x.tables {
				x.decide(m, &c.q)
			}
			x.expect(m, &c.q)
			x.sent = append(x.sent, c.q)
			if !c.q.holds {
				c.batch = c.q.build(x.t)
			}
		}
		c.at, c.dup, c.err = c.apply(m)
		x.log = append(x.log, c)
		brief := c.q
		brief.records = nil
		x.say("entry %d, partition %d: %+v, %d records, trim %d: %d %v %v", len(x.log)+1, c.p, brief, len(c.q.records), c.to, c.at, c.dup, c.err)
	}
}

// model returns the model of an empty partition.
func (x *raftTxnRun) model() *txnModel {
	m := &txnModel{producers: map[int64]*txnModelProducer{}}
	if x.tables {
		m.table = newTableModel()
	}
	return m
}

// at returns the model of a partition as of an applied index.
func (x *raftTxnRun) at(p base.PartitionID, applied base.RaftIndex) *txnModel {
	m := x.model()
	for i, c := range x.log {
		if base.RaftIndex(i+2) > applied {
			break
		}
		if c.one != nil {
			c.applyCommit(p, m)
		} else if c.p == p {
			_, _, _ = c.apply(m)
		}
	}
	return m
}

func (x *raftTxnRun) applySome() {
	r := x.pick()
	x.applyTo(r, min(r.applied+1+base.RaftIndex(x.r.IntN(12)), base.RaftIndex(len(x.log)+1)))
}

// applyTo saves and applies a replica's missing entries up to index to.
func (x *raftTxnRun) applyTo(r *txnReplica, to base.RaftIndex) {
	if to <= r.applied {
		return
	}
	_, last, err := r.s.LogBounds(txnShard, 1)
	x.ok(err)
	u := LogUpdate{Shard: txnShard, Replica: 1}
	for i := max(last, r.applied) + 1; i <= to; i++ {
		e := LogEntry{Index: i, Head: []byte("h")}
		if i > 1 && x.log[i-2].batch != nil {
			e.Partition, e.Payload = x.log[i-2].p, x.log[i-2].batch.Batch
		}
		if i > 1 && x.log[i-2].one != nil {
			e = commitEntry(i, x.log[i-2].one.encoded)
		}
		u.Entries = append(u.Entries, e)
	}
	if len(u.Entries) > 0 {
		x.ok(r.s.SaveLog([]LogUpdate{u}))
	}
	a, err := r.s.BeginApply(txnShard)
	x.ok(err)
	for i := r.applied + 1; i <= to; i++ {
		x.ok(x.applyOne(a, i))
	}
	if x.r.IntN(10) == 0 {
		x.ok(a.Discard())
		return
	}
	x.ok(a.Commit(to))
	from := r.applied
	if r.applied = to; x.tables {
		x.checkRanges(r, from)
	}
}

func (x *raftTxnRun) applyOne(a *Apply, i base.RaftIndex) error {
	if i == 1 && x.tables {
		return errors.Join(a.CreateTable(txnPlainPartition), a.CreateTable(txnCompactedPartition))
	}
	if i == 1 {
		return errors.Join(a.CreatePartition(txnPlainPartition), a.CreatePartition(txnCompactedPartition))
	}
	c := x.log[i-2]
	if c.one != nil {
		return x.applyCommitEntry(a, i)
	}
	if c.trims() {
		at, err := a.Trim(c.p, c.to)
		if err == nil && at != c.at {
			err = fmt.Errorf("entry %d: trimmed to %d, want %d", i, at, c.at)
		}
		return err
	}
	cmd := AppendCommand{Partition: c.p, Position: i, Epoch: 1, NowMillis: c.now,
		Transactional: c.q.kind != layout.TxnNone, Ended: c.q.ended, NewEpoch: c.q.newEpoch, Update: c.q.update}
	if c.q.holds {
		cmd.Producer, cmd.ProducerEpoch = c.q.producer, c.q.epoch
	} else {
		cmd.Batch, cmd.Header = c.batch.Batch, c.batch.Header
	}
	at, dup, err := a.Append(cmd)
	if !errors.Is(err, c.err) || (c.err == nil && (err != nil || at != c.at || dup != c.dup)) {
		return fmt.Errorf("entry %d: %d %v %w, want %d %v %w", i, at, dup, err, c.at, c.dup, c.err)
	}
	return nil
}

func (x *raftTxnRun) partition(r *txnReplica, id base.PartitionID) *Partition {
	p, err := r.s.Replicated(id)
	x.ok(err)
	return p
}

// checkReplica compares a replica with the model at its index.
func (x *raftTxnRun) checkReplica(r *txnReplica) {
	x.t.Helper()
	if r.applied == 0 {
		return
	}
	for _, id := range []base.PartitionID{txnPlainPartition, txnCompactedPartition} {
		p, m := x.partition(r, id), x.at(id, r.applied)
		m.compactedTo = x.compactedTo[id]
		x.ok(p.valid())
		x.ok(p.app.producers.Validate())
		x.ok(m.check(p, m.start, 1<<20))
		x.ok(m.checkLastRecord(p))
		for producer, want := range m.producers {
			first, ended := p.Transaction(producer)
			if first != want.first || ended != want.ended {
				x.ok(fmt.Errorf("producer %d: open since %d, ended at %d; want %+v", producer, first, ended, *want))
			}
		}
		if x.tables {
			x.ok(m.checkRows(x.r, p))
			x.ok(p.validLocks())
		}
	}
}

func (x *raftTxnRun) readSome() {
	r := x.pick()
	if r.applied == 0 {
		return
	}
	id := txnPlainPartition + base.PartitionID(x.r.IntN(2))
	p, m := x.partition(r, id), x.at(id, r.applied)
	m.compactedTo = x.compactedTo[id]
	from := m.start + base.Offset(x.r.Int64N(int64(m.next()-m.start)+1))
	x.ok(m.check(p, from, []int{1, 500, 5000, 1 << 20}[x.r.IntN(4)]))
}

func (x *raftTxnRun) compactSome() { x.compactOn(x.pick()) }

func (x *raftTxnRun) compactOn(r *txnReplica) {
	if r.applied == 0 {
		return
	}
	x.now = x.now.Add(time.Duration(x.r.IntN(3000)) * time.Millisecond)
	p := x.partition(r, txnCompactedPartition)
	st, err := p.Compact(x.t.Context(), CompactOptions{Now: x.now.UnixMilli(), DeleteRetention: time.Duration(x.r.IntN(3000)) * time.Millisecond, MemoryBytes: 1})
	x.ok(err)
	x.compactedTo[txnCompactedPartition] = max(x.compactedTo[txnCompactedPartition], st.CompactedTo)
	x.say("a replica at %d: compacted %+v", r.applied, st)
	if st.CompactedTo > p.LastStable() {
		x.ok(fmt.Errorf("compacted to %d, the last stable offset is %d", st.CompactedTo, p.LastStable()))
	}
	x.checkReplica(r)
}

// shorten removes the first entries of a log, so that their batches can be compacted.
func (x *raftTxnRun) shorten() {
	r := x.pick()
	first, _, err := r.s.LogBounds(txnShard, 1)
	x.ok(err)
	if r.applied > first {
		x.ok(r.s.RemoveLogTo(txnShard, 1, first+base.RaftIndex(x.r.Int64N(int64(r.applied-first)))))
	}
}

func (x *raftTxnRun) crashOne() {
	r := x.pick()
	crashed := r.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[x.r.IntN(3)], RNG: rand.New(rand.NewPCG(x.r.Uint64(), 1))})
	x.ok(r.s.Close())
	was := r.applied
	x.openReplica(r, crashed)
	x.say("a replica at %d came back at %d", was, r.applied)
	x.checkReplica(r)
}

// snapshot installs one replica's snapshot on another.
func (x *raftTxnRun) snapshot() {
	from, r := x.pick(), x.pick()
	if from.applied <= r.applied {
		return
	}
	x.say("Raft snapshot of %d for a replica at %d", from.applied, r.applied)
	applied, err := importShard(r.s, txnShard, bytes.NewReader(export(x.t, from.s, txnShard)), nil, nil)
	x.ok(err)
	require.Equal(x.t, from.applied, applied)
	r.applied = applied
	x.checkReplica(r)
}

package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// TestTransferMetamorphic is TestReplicatedTablesMetamorphic with replicas that lag far behind or
// start empty, and catch up through interrupted transfers. Meanwhile the senders change, append, trim
// and compact, and all replicas crash.
func TestTransferMetamorphic(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		x := newRaftTxnRun(t, seed, seed%4 != 0)
		x.keys, x.trimEvery = 40, 150 // prefixes and tombstones must last
		x.run([]weighted{{10, x.advance}, {1, x.applySome}, {8, x.compactAll}, {2, x.crashOne}, {8, x.transfer}, {1, x.empty}})
	})
}

// leader returns one of the replicas that keep up. The third only lags.
func (x *raftTxnRun) leader() *txnReplica { return &x.replicas[x.r.IntN(2)] }

func (x *raftTxnRun) advance() { x.advanceOn(x.leader()) }

// advanceOn commits entries and applies all on a replica.
func (x *raftTxnRun) advanceOn(r *txnReplica) {
	for range []int{1, 2, 4, 16}[x.r.IntN(4)] {
		x.propose()
	}
	x.applyTo(r, base.RaftIndex(len(x.log)+1))
}

// compactAll compacts a replica up to its end, usually without an expiryHold.
func (x *raftTxnRun) compactAll() { x.compactAllOn(&x.replicas[x.r.IntN(5)%3]) }

func (x *raftTxnRun) compactAllOn(r *txnReplica) {
	if r.applied == 0 {
		return
	}
	x.ok(r.s.RemoveLogTo(txnShard, 1, r.applied))
	if x.r.IntN(4) > 0 {
		x.partition(r, txnCompactedPartition).sh.expiryHeldTo.Store(math.MinInt64)
	}
	for range x.r.IntN(3) {
		x.now = x.now.Add(time.Second)
		_, err := x.partition(r, txnCompactedPartition).Compact(x.t.Context(), CompactOptions{Now: x.now.UnixMilli()})
		x.ok(err)
	}
	x.compactOn(r)
}

// empty removes the data of the lagging replica.
func (x *raftTxnRun) empty() {
	r := &x.replicas[2]
	x.say("a replica at %d is emptied", r.applied)
	x.ok(errors.Join(r.s.RemoveReplica(txnShard, 1), r.s.RemoveShard(txnShard), r.s.SetBootstrap(txnShard, 1, []byte("b"))))
	r.applied = 0
}

// transfer starts a transfer, which often does not finish.
func (x *raftTxnRun) transfer() {
	from, r := x.leader(), &x.replicas[min(2, x.r.IntN(8))]
	if from.applied <= r.applied {
		return
	}
	x.ok(from.s.Flush()) // the size of rows is estimated from sstables
	t := &shardTransfer{from: from.s, to: r.s, shard: txnShard, replica: 1, segmentBytes: []int64{300, 1000, 4000, 1 << 20}[x.r.IntN(4)]}
	x.say("transfer from %d to a replica at %d, in segments of %d", from.applied, r.applied, t.segmentBytes)
	streams, changes := 1+x.r.IntN(12), x.r.IntN(4)
	t.before = func(stream *bytes.Buffer) {
		if streams--; streams == 0 {
			x.say("interrupted")
			stream.Truncate(x.r.IntN(stream.Len()))
		}
		if stream.Len() > len(streamMagic)+1 && stream.Bytes()[len(streamMagic)+1] == frameSegment && changes > 0 {
			changes--
			[]func(*txnReplica){x.advanceOn, x.compactAllOn}[x.r.IntN(2)](from)
		}
	}
	applied, err := t.stage()
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, ErrAppliedRegressed) {
		return
	}
	x.ok(err)
	switch x.r.IntN(6) {
	case 0:
		x.say("the snapshot reference is lost")
		x.ok(r.s.DropStaged(txnShard, applied))
		return
	case 1:
		x.applyTo(r, min(applied-1, r.applied+base.RaftIndex(x.r.IntN(40))))
		x.compactAllOn(r)
	}
	x.ok(r.s.InstallShard(txnShard, applied))
	r.applied = applied
	x.say("installed %d", applied)
	x.checkReplica(r)
	compacted := func(id base.PartitionID) bool { return id == txnCompactedPartition }
	if hashOf(x.t, r.s, txnShard, compacted) != hashOf(x.t, from.s, txnShard, compacted) {
		x.ok(fmt.Errorf("the replicas differ at index %d", applied))
	}
}

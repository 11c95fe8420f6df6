package torture

import (
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/sim/simcluster"
)

// raftBytesTo returns the counter of the bytes sent to a Raft address.
func (r *torture) raftBytesTo(addr string) *atomic.Int64 {
	n, _ := r.raftBytes.LoadOrStore(addr, new(atomic.Int64))
	return n.(*atomic.Int64)
}

// longAbsence keeps a node down under load for many times the length of a short Raft log, while
// another node may restart. Before replaceAfter has passed, the node must catch up without a snapshot
// of data, and receive at most 1.2 times the bytes that the other nodes sent each other, plus a
// constant for each shard.
func (r *torture) longAbsence() {
	id := r.randomNode()
	a, b := r.others(id)
	r.awaitCaughtUp(id, a)
	bytesTo := func(id int) int64 { return r.raftBytesTo(simcluster.Address(id, simcluster.RaftPort)).Load() }
	away := replaceAfter / 3
	if r.duration > 0 && r.rng.IntN(3) == 0 {
		away = replaceAfter + simcluster.SessionTimeout
	}
	r.fault("node %d is down for %v", id, away)
	left, missed := time.Now(), -bytesTo(a)-bytesTo(b)
	r.c.Kill(id)
	r.pause(away / 2)
	if r.rng.IntN(2) == 0 {
		r.fault("and node %d loses power", a)
		r.c.Kill(a) // Close would wait for a quorum
		r.c.Start(a)
	}
	r.pause(away - time.Since(left))
	received := -bytesTo(id)
	r.c.Start(id)
	away = time.Since(left) // longer on a slow machine
	r.awaitCaughtUp(id, a)
	received, missed = received+bytesTo(id), missed+bytesTo(a)+bytesTo(b)
	snapshots, metadata := simcluster.SnapshotBytes(r.t, r.inside(id))
	received -= metadata // its log is not retained
	view, err := r.inside(id).(*cluster.Node).View()
	require.NoError(r.t, err)
	limit := missed * 6 / 5
	for range view.Image.ShardsOn(base.NodeID(id)) {
		limit += 16 << 10 // what a leader may repeat before it starts a catch-up
	}
	r.t.Logf("after %v, node %d received %d bytes, %d of them in snapshots; the others received %d", away, id, received, snapshots, missed)
	if away < replaceAfter-time.Second && (snapshots > 0 || received > limit) { // its first progress takes a moment
		r.t.Errorf("node %d received more than it missed", id)
	}
}

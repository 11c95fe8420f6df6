package join

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Raft cannot demote a voter, so a dead node loses its metadata vote by getting a new, non-voting
// replica in place of its old one. The old replica receives nothing more. A node that returns learns
// of the new replica from a peer, and switches to it with the rest of its directory unchanged.
//
// The node's identity names the old replica until the new one has caught up. Recovery from quorum loss
// thus always finds a complete log, and the new replica is not promoted earlier; see serveProgress.

// MetaReplica returns the id of the metadata replica in this node's identity.
func (j *Joiner) MetaReplica() base.ReplicaID {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.identity.Replica
}

// metaCheckBeats is the number of heartbeat intervals between checks while the metadata replica
// knows a leader. A learner never notices that its leader is silent.
const metaCheckBeats = 32

// watchMetaReplica switches to a new metadata replica if the cluster has replaced this node's. It
// runs until the node closes.
func (j *Joiner) watchMetaReplica() {
	timer := j.core.Clock.NewTimer(j.core.Config.HeartbeatInterval)
	defer timer.Stop()
	for beat, rotation := 1, 0; ; beat++ {
		select {
		case <-timer.C():
		case <-j.core.Failing.Done():
			return
		case <-j.core.Ctx.Done():
			return
		}
		if _, _, led := j.core.MetaShard().Leader(); !led || beat%metaCheckBeats == 0 || j.core.MetaShard().Replica() != j.MetaReplica() {
			if peers := j.OtherSeeds(); len(peers) > 0 {
				rotation++
				if err := j.checkMetaReplica(peers[rotation%len(peers)]); j.core.Ctx.Err() == nil {
					j.core.ReportBlocked("cannot replace the metadata replica", err)
				}
			}
		}
		timer.Reset(j.core.Config.HeartbeatInterval)
	}
}

// checkMetaReplica asks a peer for this node's metadata replica, starts it if it is new, and deletes
// the old one once the new one has caught up. It stops the node if that replica belongs to a later directory.
func (j *Joiner) checkMetaReplica(peer identity.Member) error {
	ctx, cancel := context.WithTimeout(j.core.Ctx, askTimeout)
	defer cancel()
	// Replica ids and epochs only grow, so a peer with old metadata does no harm. The next check asks another
	// peer if this one fails.
	r, err := rpc.Ask[helloReply](ctx, j.core.Transport, peer.RaftAddr, rpc.KindHello, j.hello())
	if err := j.locations.learnFrom(&r); err != nil {
		return err
	}
	if j.isReplaced(&r) {
		// Otherwise the node would keep acknowledging writes to shards whose only replica it had.
		j.core.Raft.Fail(fmt.Errorf("%w: a process with another directory took over the id of node %d while it was fenced; give each node its own id",
			base.ErrAddressConflict, j.core.Self))
		return nil
	}
	if err == nil && r.Replica > j.core.MetaShard().Replica() && bytes.Equal(r.Directory, j.identity.Directory) {
		if err := j.core.MetaShard().Stop(j.core.Ctx); err != nil {
			return err
		}
		if err := j.core.StartMeta(r.Replica, nil, &resumedMachine{live: j.core.Machine, replay: raftmeta.NewMachineAt(j.core.Config.Numbers)}); err != nil {
			return err
		}
	}
	old, running := j.MetaReplica(), j.core.MetaShard()
	if old == running.Replica() {
		return nil
	}
	if err := running.ReadIndex(j.core.Ctx); err != nil {
		return fmt.Errorf("replica %d has not caught up: %w", running.Replica(), err)
	}
	return j.finishSwitch(old, running.Replica())
}

// finishSwitch records a metadata replica that has caught up, and deletes the old one.
func (j *Joiner) finishSwitch(old, successor base.ReplicaID) error {
	if err := j.setMetaReplica(successor); err != nil {
		return err
	}
	j.core.Logger.Info("metadata replica replaced", "replica", successor)
	return j.core.Raft.RemoveReplicaData(j.core.Ctx, raftmeta.MetadataShard, old) // after a failure, the next start removes it
}

// isReplaced reports whether a peer knows a later registration of this node's id, with another directory. The
// response alone is no proof, because it may come from another cluster with the same configured id.
func (j *Joiner) isReplaced(r *helloReply) bool {
	epoch := j.core.Epoch()
	later := epoch > 0 && uint64(r.Epoch) > epoch && r.Directory != nil && !bytes.Equal(r.Directory, j.identity.Directory)
	return later && j.isKnownPeer(r.Node) && !j.confirmDirectory(j.core.Ctx)
}

// resumedMachine lets a new replica continue a Machine that an earlier replica has filled. Until the
// new replica is as far, it fills a Machine of its own, so that the node's metadata never moves back.
type resumedMachine struct {
	live   *raftmeta.Machine
	replay *raftmeta.Machine // nil once the replica has reached live
}

var _ multiraft.MetaMachine = (*resumedMachine)(nil)

func (m *resumedMachine) current() *raftmeta.Machine {
	if m.replay != nil {
		return m.replay
	}
	return m.live
}

func (m *resumedMachine) Apply(index base.RaftIndex, command []byte) []byte {
	if index > m.live.Image().Index() {
		m.replay = nil
	}
	return m.current().Apply(index, command)
}

func (m *resumedMachine) Snapshot(w io.Writer) error { return m.current().Snapshot(w) }

func (m *resumedMachine) Restore(r io.Reader) error {
	if m.replay == nil {
		return m.live.Restore(r)
	}
	var snapshot bytes.Buffer
	if err := m.replay.Restore(io.TeeReader(r, &snapshot)); err != nil || m.replay.Image().Index() <= m.live.Image().Index() {
		return err
	}
	m.replay = nil
	return m.live.Restore(&snapshot)
}

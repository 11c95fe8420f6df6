package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// Raft cannot demote a voter, so a dead node loses its metadata vote by getting a new, non-voting
// replica in place of its old one. The old replica receives nothing more. A node that returns learns
// of the new replica from a peer, and switches to it with the rest of its directory unchanged.
//
// The node's identity names the old replica until the new one has caught up. Recovery from quorum loss
// thus always finds a complete log, and the new replica is not promoted earlier; see serveProgress.

// startMeta starts a metadata replica. founders is nil for a replica that joins the shard.
func (c *Node) startMeta(replica base.ReplicaID, founders []identity.Member, machine replication.MetaMachine) error {
	members := make(map[base.ReplicaID]string)
	for i, m := range founders {
		members[base.ReplicaID(i+1)] = m.RaftAddr
	}
	meta, err := c.node.StartMeta(replication.ShardConfig{
		Shard:   raftmeta.MetadataShard,
		Replica: replica,
		Members: members,
		Join:    len(members) == 0,
		// A joining node starts as a learner. Its Raft log records any later promotion.
		NonVoting: len(members) == 0,
	}, machine)
	if err != nil {
		return fmt.Errorf("leat: node %d: starting the metadata shard: %w", c.self, err)
	}
	c.meta.Store(meta)
	return nil
}

// metaReplica returns the id of the metadata replica in this node's identity.
func (c *Node) metaReplica() base.ReplicaID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity.Replica
}

// metaCheckBeats is the number of heartbeat intervals between checks while the metadata replica
// knows a leader. A learner never notices that its leader is silent.
const metaCheckBeats = 32

// watchMetaReplica switches to a new metadata replica if the cluster has replaced this node's. It
// runs until the node closes.
func (c *Node) watchMetaReplica() {
	timer := c.clock.NewTimer(c.cfg.HeartbeatInterval)
	defer timer.Stop()
	for beat, turn := 1, 0; ; beat++ {
		select {
		case <-timer.C():
		case <-c.failing.Done():
			return
		case <-c.ctx.Done():
			return
		}
		if _, _, led := c.metaShard().Leader(); !led || beat%metaCheckBeats == 0 || c.metaShard().Replica() != c.metaReplica() {
			if peers := c.otherSeeds(); len(peers) > 0 {
				turn++
				if err := c.checkMetaReplica(peers[turn%len(peers)]); c.ctx.Err() == nil {
					c.reportBlocked("cannot replace the metadata replica", err)
				}
			}
		}
		timer.Reset(c.cfg.HeartbeatInterval)
	}
}

// checkMetaReplica asks a peer for this node's metadata replica, starts it if it is new, and deletes
// the old one once the new one has caught up.
func (c *Node) checkMetaReplica(peer identity.Member) error {
	ctx, cancel := context.WithTimeout(c.ctx, askTimeout)
	defer cancel()
	// Replica ids only grow, so a peer with old metadata does no harm. The next check asks another
	// peer if this one fails.
	r, err := askJSON[helloReply](ctx, c.transport, peer.RaftAddr, callHello, c.boot.hello())
	if err := c.locations.learnFrom(&r); err != nil {
		return err
	}
	if err == nil && r.Replica > c.metaShard().Replica() && bytes.Equal(r.Directory, c.identity.Directory) {
		if err := c.metaShard().Stop(c.ctx); err != nil {
			return err
		}
		if err := c.startMeta(r.Replica, nil, &resumedMachine{live: c.machine, replay: raftmeta.NewMachineAt(c.cfg.Numbers)}); err != nil {
			return err
		}
	}
	old, running := c.metaReplica(), c.metaShard()
	if old == running.Replica() {
		return nil
	}
	if err := running.ReadIndex(c.ctx); err != nil {
		return fmt.Errorf("replica %d has not caught up: %w", running.Replica(), err)
	}
	if err := c.boot.setMetaReplica(running.Replica()); err != nil {
		return err
	}
	c.logger.Info("metadata replica replaced after a long outage", "replica", running.Replica())
	return c.node.RemoveReplicaData(c.ctx, raftmeta.MetadataShard, old) // after a failure, the next start removes it
}

// resumedMachine lets a new replica continue a Machine that an earlier replica has filled. Until the
// new replica is as far, it fills a Machine of its own, so that the node's metadata never moves back.
type resumedMachine struct {
	live   *raftmeta.Machine
	replay *raftmeta.Machine // nil once the replica has reached live
}

var _ replication.MetaMachine = (*resumedMachine)(nil)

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

package health

import (
	"context"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/health/slownodes"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/raftmeta"
)

// newVitals returns the detector of sick nodes, and registers the call that it serves.
func newVitals(mon *Monitor) *slownodes.Monitor {
	c := mon.core
	v := slownodes.NewMonitor(slownodes.Options{Self: c.Self, Dir: c.Dir, Node: vitalsNode{mon}, Faults: c.Faults, Judged: mon.judge})
	c.Handle(rpc.KindVitals, rpc.ToMembers, rpc.JSONHandler(v.Serve))
	return v
}

// runVitals runs the detector of sick nodes until the node closes or fails. It tells the detector whenever a local replica
// loses its leader.
func (mon *Monitor) runVitals() {
	ctx, cancel := context.WithCancel(mon.core.Ctx)
	defer cancel()
	defer context.AfterFunc(mon.core.Failing, cancel)()
	mon.tasks.Go(func() { mon.vitals.Run(ctx) })
	var leaders map[base.ShardID]base.NodeID
	for {
		elected, before := mon.core.Leaders.Next(), leaders
		leaders = make(map[base.ShardID]base.NodeID)
		var deposed []base.NodeID
		for _, sh := range mon.core.Shards.All() {
			leader, _, _ := sh.Raft.Leader() // not Core.Leaders, which also has hearsay
			leaders[sh.ID] = mon.core.NodeOf(sh.ID, leader)
			if last := before[sh.ID]; last != 0 && last != leaders[sh.ID] {
				deposed = append(deposed, last)
			}
		}
		mon.vitals.Deposed(ctx, deposed)
		select {
		case <-elected:
		case <-ctx.Done():
			return
		}
	}
}

// vitalsNode implements slownodes.Node.
type vitalsNode struct{ *Monitor }

func (n vitalsNode) Peers() (live []base.NodeID) {
	for b := range n.core.Machine.Image().Brokers() {
		if b.ID != n.core.Self && b.Live() {
			live = append(live, b.ID)
		}
	}
	return live
}

func (n vitalsNode) Exchange(ctx context.Context, with base.NodeID, own slownodes.Status) (slownodes.Status, error) {
	return rpc.Ask[slownodes.Status](ctx, n.core.Transport, n.core.RaftAddr(with), rpc.KindVitals, own)
}

// Behind confirms the controller's last response, which may be old.
func (n vitalsNode) Behind(ctx context.Context) slownodes.Symptom {
	if n.disks.stalled(n.core.Self) {
		return slownodes.FullDisk
	}
	for _, id := range n.LastLagging()[n.core.Self] {
		sh, s := n.core.Shards.Get(id), n.core.Machine.Image().Shard(id)
		if sh == nil || s == nil {
			continue
		}
		// A replica that is being built or replaced is expected to lag.
		if r, ok := s.On(n.core.Self); !ok || r.State != raftmeta.ReplicaVoter {
			continue
		}
		// So is one without a leader to follow, unless the shard may have a leader behind a cut link.
		cutOff := n.CutOff()
		mayHaveLeader := slices.ContainsFunc(s.Replicas, func(r raftmeta.Replica) bool { return slices.Contains(cutOff, r.Node) })
		if n.core.Leaders.Get(id).Node == 0 && !mayHaveLeader {
			continue
		}
		if sh.Raft.ReadIndex(ctx) != nil {
			return slownodes.Lagging
		}
	}
	return ""
}

func (n vitalsNode) RoundTrip() time.Duration { return n.links.RoundTrip() }

func (n vitalsNode) Unsteady() []base.NodeID { return n.links.Unsteady() }

func (n vitalsNode) Congested() []base.NodeID { return n.links.Congested() }

func (n vitalsNode) CutOff() []base.NodeID {
	cuts := n.links.Cuts()
	return slices.DeleteFunc(n.Peers(), func(id base.NodeID) bool { return !cuts.Among(n.core.Self, id) })
}

func (n vitalsNode) Writes() *base.Meter { return n.core.Store.LogSyncs() }

// Sync spares a full disk, whose last space the probes would use up.
func (n vitalsNode) Sync() error {
	if err := n.disks.fullError(n.core.Self); err != nil {
		return err
	}
	return n.core.Store.ProbeSync()
}

package health

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/cluster/vitals"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// newVitals returns the source of the core's health signal, and registers the call that it serves.
func newVitals(mon *Monitor) *vitals.Monitor {
	c := mon.core
	v := vitals.NewMonitor(vitals.Options{Self: c.Self, Dir: c.Dir, Node: vitalsNode{mon}, Signal: &c.Vitals, Faults: c.Faults})
	c.Handle(rpc.KindVitals, rpc.ToMembers, rpc.JSONHandler(v.Serve))
	return v
}

// runVitals runs the health signal until the node closes or fails. It reports the deposed leaders of the local
// replicas, and has the local leaders follow the signal.
func (mon *Monitor) runVitals() {
	ctx, cancel := context.WithCancel(mon.core.Ctx)
	defer cancel()
	defer context.AfterFunc(mon.core.Failing, cancel)()
	mon.tasks.Go(func() { mon.vitals.Run(ctx) })
	var leaders map[base.ShardID]base.NodeID
	for judged := mon.core.Vitals.Next(); ; {
		elected, before := mon.core.Leaders.Next(), leaders
		leaders = make(map[base.ShardID]base.NodeID)
		var deposed []base.NodeID
		for _, sh := range mon.core.Shards.All() {
			leader, _, _ := sh.Raft.Leader() // not the table, which also has hearsay
			if leaders[sh.ID] = mon.core.NodeOf(sh.ID, leader); before[sh.ID] != 0 && before[sh.ID] != leaders[sh.ID] {
				deposed = append(deposed, before[sh.ID])
			}
		}
		mon.vitals.Deposed(ctx, deposed)
		select {
		case <-elected:
		case <-judged:
			judged = mon.core.Vitals.Next()
			kickLeaders(mon.core)
		case <-ctx.Done():
			return
		}
	}
}

// vitalsNode implements vitals.Node.
type vitalsNode struct{ *Monitor }

func (n vitalsNode) Peers() (live []base.NodeID) {
	for b := range n.core.Machine.Image().Brokers() {
		if b.ID != n.core.Self && b.Live() {
			live = append(live, b.ID)
		}
	}
	return live
}

func (n vitalsNode) Exchange(ctx context.Context, with base.NodeID, own vitals.Status) (vitals.Status, error) {
	s, err := rpc.Ask[vitals.Status](ctx, n.core.Transport, n.core.RaftAddr(with), rpc.KindVitals, own)
	if remote, ok := errors.AsType[*replication.RemoteError](err); ok && remote.Code != rpc.CodeRetry {
		err = errors.Join(errors.ErrUnsupported, err)
	}
	return s, err
}

// Behind confirms the controller's last response, which may be old. It ignores replicas that are being built or
// replaced, and those without a leader to follow, unless a cut link may hide the leader.
func (n vitalsNode) Behind(ctx context.Context) vitals.Symptom {
	if n.disks.stalled(n.core.Self) {
		return vitals.FullDisk
	}
	for _, id := range n.LastLagging()[n.core.Self] {
		sh, s := n.core.Shards.Get(id), n.core.Machine.Image().Shard(id)
		if sh == nil || s == nil {
			continue
		}
		if n.core.Leaders.Get(id).Node == 0 && !slices.ContainsFunc(s.Replicas, func(r raftmeta.Replica) bool { return n.isCutOff(r.Node) }) {
			continue
		}
		if r, ok := s.On(n.core.Self); ok && r.State == raftmeta.ReplicaVoter && sh.Raft.ReadIndex(ctx) != nil {
			return vitals.Lagging
		}
	}
	return ""
}

func (n vitalsNode) RoundTrip() time.Duration { return n.links.RoundTrip() }

func (n vitalsNode) Unsteady() []base.NodeID { return n.links.Unsteady() }

func (n vitalsNode) Congested() []base.NodeID { return n.links.Congested() }

func (n vitalsNode) CutOff() []base.NodeID {
	return slices.DeleteFunc(n.Peers(), func(id base.NodeID) bool { return !n.isCutOff(id) })
}

func (n vitalsNode) isCutOff(id base.NodeID) bool {
	return n.links.CutAmong([]base.NodeID{n.core.Self, id}, true)
}

func (n vitalsNode) Writes() *base.Meter { return n.core.Store.LogSyncs() }

// Sync spares a full disk, whose last space the probes would use up.
func (n vitalsNode) Sync() error {
	if err := n.disks.Full(n.core.Self); err != nil {
		return err
	}
	return n.core.Store.ProbeSync()
}

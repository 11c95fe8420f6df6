package health

import (
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// CollectMetrics fills in the metrics of nodes, leaders and replicas.
func (mon *Monitor) CollectMetrics(m *engine.ClusterMetrics) {
	img := mon.core.Machine.Image()
	m.NoQuorum = mon.noQuorum.Load()
	// Only shunning denies a node its locks.
	m.SickNodes, m.ShunnedNodes = len(mon.vitals.Verdicts().Sick), len(mon.core.Eligibility.Table().Unable(eligibility.TakeLocks))
	m.Controller = mon.core.Leaders.Get(raftmeta.MetadataShard).Node == mon.core.Self
	for b := range img.Brokers() {
		m.Nodes++
		if b.Fenced {
			m.FencedNodes++
		}
		if b.Draining {
			m.DrainingNodes++
		}
		if b.Replaced {
			m.ReplacedNodes++
		}
	}
	for s := range img.Shards() {
		if s.ID != raftmeta.MetadataShard {
			mon.countShard(m, img, s)
		}
	}
}

func (mon *Monitor) countShard(m *engine.ClusterMetrics, img *raftmeta.Image, s *raftmeta.Shard) {
	if s.Moving() {
		m.MovingShards++
	}
	for _, r := range s.Replicas {
		if r.Node == mon.core.Self && r.State == raftmeta.ReplicaDamaged {
			m.DamagedReplicas++
		}
	}
	at := mon.CurrentLeader(s.ID)
	if at.Node == 0 {
		m.OfflinePartitions += s.Partitions
	}
	if at.Node != mon.core.Self {
		return
	}
	m.ShardLeaders++
	m.PartitionLeaders += s.Partitions
	outOfSync := func(n raftmeta.NodeID) bool { return n != mon.core.Self && mon.Lags(n, s.ID) || mon.disks.stalled(n) }
	if liveReplicas(img, s, outOfSync) >= fullReplicas(s) {
		return
	}
	m.UnderReplicatedPartitions += s.Partitions
	live := liveReplicas(img, s, mon.disks.stalled)
	for _, ref := range img.PartitionsOf(s.ID) {
		if t := mon.core.TopicByID(engine.TopicID(ref.Topic)); t != nil && !enoughInSync(s, live, t.Rules().MinInSync) {
			m.UnderMinInSyncPartitions++
		}
	}
}

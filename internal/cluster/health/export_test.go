package health

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/raftmeta"
)

const SettleMax = settleMax

func (mon *Monitor) Suspects() *routing.Suspects { return mon.suspects }

func (mon *Monitor) AdvertisedLeader(img *raftmeta.Image, shard base.ShardID) (routing.Leadership, bool) {
	return mon.advertisedLeader(img, shard)
}

func (mon *Monitor) Successors(img *raftmeta.Image, s *raftmeta.Shard, leader base.NodeID) []base.ReplicaID {
	return mon.successors(img, s, leader)
}

// ReportFull delivers a node's report that its disk is full.
func (d *Disks) ReportFull(ctx context.Context, node base.NodeID) error {
	_, err := d.serveDisk(ctx, diskReport{Node: node, Full: true})
	return err
}

package admin

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// SetDraining starts or cancels the drain of a node. The controller starts the replica moves.
func (ma *Members) SetDraining(ctx context.Context, node uint64, draining bool) error {
	_, _, err := ma.core.ChangeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) {
		return &raftmeta.DrainBroker{Node: base.NodeID(node), Cancel: !draining}, nil
	})
	return nodeError(node, err)
}

// AwaitDrained blocks until a draining node has no replicas left.
func (ma *Members) AwaitDrained(ctx context.Context, node uint64) error {
	img := ma.core.Machine.Image()
	w := ma.core.Machine.Watch(img)
	defer w.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ma.core.Changing, cancel)()
	// A failed node would never see the drain finish.
	defer context.AfterFunc(ma.core.Failing, cancel)()
	var until time.Time // deadline for giving up on a stranded node
	for {
		if core.CountShards(img, node) == 0 {
			return nil
		}
		if b := img.Broker(base.NodeID(node)); b == nil || !b.Draining {
			return nodeError(node, errors.New("drain was canceled while the node still has replicas"))
		}
		stranded := raftmeta.Stranded(img, base.NodeID(node))
		switch {
		case stranded == nil:
			until = time.Time{}
		case until.IsZero():
			until = time.Now().Add(core.RestartSessions * ma.core.Config.SessionTimeout)
		}
		d, err := nextUntil(ctx, w, until)
		switch {
		case ma.core.Changing.Err() != nil, ma.core.Failing.Err() != nil:
			return ma.core.OrClosed(err)
		case stranded != nil && ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded):
			return nodeError(node, stranded)
		case err != nil:
			// The last verb lets the error match the plan's code, whose text is part of the reason.
			_, unplanned := raftmeta.PlanDrain(img, base.NodeID(node))
			return nodeError(node, fmt.Errorf("%w; the drain continues: %s%.0w", err, ma.drainWait(img, base.NodeID(node)), errors.Join(err, unplanned)))
		}
		img = d.To
	}
}

// nextUntil is w.Next with a deadline. A zero until means no deadline.
func nextUntil(ctx context.Context, w *raftmeta.Watcher, until time.Time) (raftmeta.Delta, error) {
	if !until.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, until)
		defer cancel()
	}
	return w.Next(ctx)
}

// drainWait returns why a draining node still has replicas, or "" if it has none or is not draining.
func (ma *Members) drainWait(img *raftmeta.Image, node base.NodeID) string {
	b := img.Broker(node)
	if b == nil || !b.Draining {
		return ""
	}
	return properties.DrainWait(core.CountShards(img, uint64(node)), ma.DrainObstacle(img, node))
}

// DrainObstacle returns what keeps the drain of a node from finishing, with the remedy, as one line. It returns "" if
// the drain only needs time, has finished, or was not requested.
func (ma *Members) DrainObstacle(img *raftmeta.Image, node base.NodeID) string {
	b := img.Broker(node)
	if b == nil || !b.Draining || core.CountShards(img, uint64(node)) == 0 {
		return ""
	}
	if ma.health.NoQuorum() { // img is stale, so no advice may be based on it
		return fmt.Sprintf("node %d has no quorum, and replicas do not move without one; start the nodes that are down, or repair the network", ma.core.Self)
	}
	var obstacles []string
	due, err := raftmeta.PlanDrain(img, node)
	if err != nil {
		obstacles = strings.Split(strings.ReplaceAll(err.Error(), "raftmeta: ", ""), "\n")
	}
	if errors.Is(err, raftmeta.NotEnoughBrokers) {
		obstacles = slices.Insert(obstacles, 1, waysToEnoughNodes(img, b)...) // PlanDrain joins this error first
	}
	moving := movingShards(img.ShardsOn(node))
	if len(moving) == 0 && len(due) > 0 {
		// Only a few shards move at a time, so the drain waits for the moves of others.
		moving = movingShards(img.Shards())
	}
	for _, s := range moving {
		for _, obstacle := range ma.moveObstacles(img, s) {
			if !slices.Contains(obstacles, obstacle) {
				obstacles = append(obstacles, obstacle)
			}
		}
	}
	return strings.Join(obstacles, "; ")
}

func movingShards(shards iter.Seq[*raftmeta.Shard]) (moving []*raftmeta.Shard) {
	for s := range shards {
		if s.Kind != raftmeta.ShardMetadata && s.Moving() {
			moving = append(moving, s)
		}
	}
	return moving
}

// waysToEnoughNodes returns the commands that help if the nodes that stay are too few for the replicas of a draining
// node. It returns none if they suffice once they are all up.
func waysToEnoughNodes(img *raftmeta.Image, draining *raftmeta.Broker) []string {
	staying := 0
	for b := range img.Brokers() {
		if !b.Draining {
			staying++
		}
	}
	short, ownFactor := false, ""
	for s := range img.ShardsOn(draining.ID) {
		if s.Kind == raftmeta.ShardMetadata || len(s.Preferred) <= staying {
			continue
		}
		short = true
		if len(s.Preferred) == img.Settings().DefaultReplicationFactor {
			continue
		}
		for _, p := range img.PartitionsOf(s.ID) {
			ownFactor = img.TopicByID(p.Topic).Name
			break
		}
	}
	if !short {
		return nil
	}
	ways := []string{`"leat cluster join" adds a node, which needs a new id and new addresses`}
	if ownFactor != "" {
		ways = append(ways, fmt.Sprintf(`topic %q has its own replication factor, which "leat cluster replicate" does not change`, ownFactor))
	} else if staying > 0 {
		ways = append(ways, fmt.Sprintf(`"leat cluster replicate %d" lowers the replication factor`, staying))
	}
	if draining.Fenced {
		ways = append(ways, fmt.Sprintf(`to replace the machine of node %d instead, run "leat cluster drain %[1]d --cancel", `+
			"and start the node with its id, its addresses and an empty directory", draining.ID))
	}
	return ways
}

// moveObstacles describes the nodes that keep a shard's move from finishing. A move needs each node that gets a new
// replica, and a majority of the nodes that have the shard afterwards.
func (ma *Members) moveObstacles(img *raftmeta.Image, s *raftmeta.Shard) []string {
	var ofAll, ofNew []string
	for _, node := range s.Target {
		fault := ma.faultOf(img, node, s)
		if fault == "" {
			continue
		}
		obstacle := fmt.Sprintf("moves are waiting for node %d, %s", node, fault)
		ofAll = append(ofAll, obstacle)
		if !slices.Contains(s.Before, node) {
			ofNew = append(ofNew, obstacle)
		}
	}
	if 2*len(ofAll) >= len(s.Target) {
		return ofAll
	}
	return ofNew
}

// faultOf returns a clause that says why a node cannot take part in a shard, with the remedy, or "" if it can.
func (ma *Members) faultOf(img *raftmeta.Image, node base.NodeID, s *raftmeta.Shard) string {
	const freeSpace = "enlarge its volume, or delete topics or records"
	b, table, leader := img.Broker(node), ma.core.Eligibility.Table(), ma.health.CurrentLeader(s.ID).Node
	replica, _ := s.On(node)
	switch {
	case !table.May(node, eligibility.StoreRecords):
		return "whose disk is full: " + freeSpace
	case !table.May(node, eligibility.Replicate):
		return "whose disk hangs: repair the disk"
	case b == nil || !b.Live():
		return "which is down or unreachable: start it, or add a node to take its place"
	case ma.disks.LacksSpace(node, s.ID):
		return "which has too little free disk space for a replica: " + freeSpace
	case replica.State == raftmeta.ReplicaDamaged:
		return "whose replica is corrupt: its alert says when the replica is rebuilt"
	case leader != 0 && table.Cuts().Among(leader, node):
		return fmt.Sprintf("whose link to node %d is cut, or has failed recently: repair the network", leader)
	case table.Symptom(node) != "":
		return fmt.Sprintf("which is sick because %s: repair it", table.Symptom(node))
	}
	return ""
}

// whyNotRemoved replaces the advice to drain a node, with which the metadata rejects its removal, if that is done
// already or would not help.
func (ma *Members) whyNotRemoved(rejected *raftmeta.Error, node base.NodeID) error {
	img := ma.core.Machine.Image()
	voters := img.Shard(raftmeta.MetadataShard).Voters()
	if wait := ma.drainWait(img, node); wait != "" {
		return &raftmeta.Error{Code: rejected.Code, Message: fmt.Sprintf("the drain of node %d has not finished: %s", node, wait)}
	}
	if slices.Equal(voters, []base.NodeID{node}) {
		return &raftmeta.Error{Code: rejected.Code, Message: fmt.Sprintf("node %d is the only voter of the cluster's metadata; "+
			"add another node first, or stop this node to end the cluster", node)}
	}
	return rejected
}

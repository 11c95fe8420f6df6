package replicas

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// How long and how often CheckRemoval probes voters that lag.
const removalWait, removalPoll = 5 * time.Second, 50 * time.Millisecond

// CheckRemoval returns engine.ErrTooFewNodes if the metadata quorum would still need a node after its removal. A removed
// node cannot restart, and fails its liveness probe.
func (mgr *Manager) CheckRemoval(ctx context.Context, node base.NodeID) error {
	// Only a new entry reveals a hung disk. This one is rejected, and so changes nothing.
	res, _, err := mgr.core.CommitMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) {
		return &raftmeta.RemoveBroker{}, nil
	})
	if !errors.Is(err, raftmeta.UnknownNode) {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(mgr.core.Changing, cancel)()
	for began := time.Now(); ; {
		cause := mgr.checkQuorumWithout(ctx, node, res.Index)
		if cause == nil {
			return nil
		}
		if err := base.Sleep(ctx, base.SystemClock{}, removalPoll); err != nil {
			return mgr.core.OrClosed(fmt.Errorf("not removed: %w; %v", ctx.Err(), cause))
		}
		if time.Since(began) >= removalWait {
			return fmt.Errorf("%w: the metadata quorum needs this node; first repair or decommission %v", engine.ErrTooFewNodes, cause)
		}
	}
}

// checkQuorumWithout returns nil if a majority of the voters that remain after a node's removal have applied an index,
// and are connected. Otherwise it names the other voters.
func (mgr *Manager) checkQuorumWithout(ctx context.Context, node base.NodeID, index base.RaftIndex) error {
	img := mgr.core.Machine.Image()
	voters := slices.DeleteFunc(img.Shard(raftmeta.MetadataShard).Voters(), func(n base.NodeID) bool {
		return img.Broker(n) != nil && img.Broker(n).Removed
	})
	if !slices.Contains(voters, node) || core.CountShards(img, uint64(node)) > 0 { // RemoveBroker rejects the latter
		return nil
	}
	var observers []base.NodeID
	for b := range img.Brokers() {
		if b.Live() && !b.Draining && !b.Replaced && !slices.Contains(voters, b.ID) {
			observers = append(observers, b.ID)
		}
	}
	voters = slices.DeleteFunc(voters, func(n base.NodeID) bool { return n == node })
	working, down := mgr.probeNodes(ctx, img, voters, index)
	leaving := removableBefore(mgr.core.Machine.Image(), working, node) // the probes may have taken seconds
	size := len(voters) - len(leaving)
	hub := mgr.bestConnected(working)
	down = append(down, mgr.cutOff(hub, working)...)
	if 2*len(down) == size && len(observers) > 0 && len(mgr.cutOff(hub, observers)) == 0 {
		if _, lagging := mgr.probeNodes(ctx, img, observers, index); len(lagging) == 0 {
			size++ // any of them may get the node's vote
		}
	}
	if 2*len(down) < size {
		return nil
	}
	if len(down) > 0 && 2*len(down) < len(voters) {
		down = append(down, fmt.Errorf("nodes %v have no replicas and may be removed concurrently, so their votes do not count; "+
			"make this node the only drained one, or stop it if it hangs", leaving))
	}
	return errors.Join(down...)
}

// removableBefore returns the voters without data that precede a live node: drained nodes come first, then lower ids.
// Another node may be removing them now. The order lets one of several concurrent removals pass, and makes the last one
// account for all.
func removableBefore(img *raftmeta.Image, voters []base.NodeID, node base.NodeID) (before []base.NodeID) {
	target := img.Broker(node)
	if target == nil || !target.Live() { // its removal costs no vote
		return nil
	}
	for _, n := range voters {
		b := img.Broker(n)
		if b == nil || core.CountShards(img, uint64(n)) > 0 {
			continue
		}
		if b.Removed || b.Draining && !target.Draining || b.Draining == target.Draining && n < node {
			before = append(before, n)
		}
	}
	return before
}

// bestConnected returns the node with the fewest cut links to the others, or 0 if there are no nodes.
func (mgr *Manager) bestConnected(nodes []base.NodeID) base.NodeID {
	if len(nodes) == 0 {
		return 0
	}
	return slices.MinFunc(nodes, func(a, b base.NodeID) int { return len(mgr.cutOff(a, nodes)) - len(mgr.cutOff(b, nodes)) })
}

// cutOff returns an error for each node whose link to hub is cut. It skips this node's links, which probeNodes tests.
func (mgr *Manager) cutOff(hub base.NodeID, nodes []base.NodeID) (errs []error) {
	for _, n := range nodes {
		if hub != mgr.core.Self && n != mgr.core.Self && mgr.core.Eligibility.Table().Cuts().Among(hub, n) {
			errs = append(errs, fmt.Errorf("node %d: its link to node %d is cut, or has failed recently", n, hub))
		}
	}
	return errs
}

// probeNodes returns the nodes that have applied an index of the metadata, and an error for each of the others.
func (mgr *Manager) probeNodes(ctx context.Context, img *raftmeta.Image, nodes []base.NodeID, index base.RaftIndex) (working []base.NodeID, down []error) {
	errs := make([]error, len(nodes))
	fanout.Each(len(nodes), func(i int) {
		err := errFenced
		if b := img.Broker(nodes[i]); nodes[i] == mgr.core.Self {
			err = checkApplied(img.Index(), index)
		} else if b != nil && b.Live() {
			r, _ := img.Shard(raftmeta.MetadataShard).On(b.ID) // a node without one fails the probe
			err = mgr.checkMetadata(ctx, mgr.core.RaftAddr(b.ID), r.ID, index)
		}
		errs[i] = err
	})
	for i, n := range nodes {
		if errs[i] == nil {
			working = append(working, n)
		} else {
			down = append(down, fmt.Errorf("node %d: %w", n, errs[i]))
		}
	}
	return working, down
}

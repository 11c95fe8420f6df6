package simcluster

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
)

// leaderTimeout limits how long Leader waits for the nodes to agree.
const leaderTimeout = 30 * time.Second

// Leader returns the ID of a partition's leader: the node that claims leadership at the highest
// leader epoch known to any running node. An isolated former leader is therefore not returned once
// the other nodes have elected a new one.
//
// Leader blocks until there is a leader, and calls t.Fatal after 30 s.
func (c *Cluster) Leader(topic string, partition int32) int {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), leaderTimeout)
	defer cancel()
	id, err := c.awaitLeader(ctx, topic, partition)
	if err != nil {
		c.t.Fatalf("replicationtest: %v", err)
	}
	return id
}

func (c *Cluster) awaitLeader(ctx context.Context, topic string, partition int32) (int, error) {
	// Query each node from its own host, so that network faults have no effect.
	var last error
	for {
		best, self := claim{}, make(map[claim]bool)
		for id := 1; id <= c.Len(); id++ {
			view, err := c.leaderBy(ctx, id, topic, partition)
			if err != nil {
				last = err
				continue
			}
			if view.epoch > best.epoch {
				best = view
			}
			if view.node == id {
				self[view] = true
			}
		}
		if self[best] {
			return best.node, nil
		}
		select {
		case <-ctx.Done():
			return 0, fmt.Errorf("no leader for partition %d of topic %q: %w; last error: %w", partition, topic, ctx.Err(), last)
		case <-time.After(5 * time.Millisecond): // poll until the election ends
		}
	}
}

// claim is a partition's leader (0 for none) and leader epoch.
type claim struct {
	node  int
	epoch base.LeaderEpoch
}

// leaderBy returns the partition's leader according to node id.
func (c *Cluster) leaderBy(ctx context.Context, id int, topic string, partition int32) (view claim, err error) {
	n := c.node(id)
	c.mu.Lock()
	process, up := n.process, n.log != nil
	c.mu.Unlock()
	if !up {
		return view, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	pool, err := peer.New(peer.Config{Dial: process.Dial, ClientID: "leattest"})
	if err != nil {
		return view, err
	}
	defer pool.Close()
	if err := pool.SetAddress(base.NodeID(id), Address(id, ClientPort)); err != nil {
		return view, err
	}
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	resp, err := pool.Do(ctx, base.NodeID(id), req)
	if err != nil {
		return view, err
	}
	for _, t := range resp.(*kmsg.MetadataResponse).Topics {
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			return view, fmt.Errorf("node %d: %w", id, err)
		}
		for _, p := range t.Partitions {
			if p.Partition == partition {
				return claim{int(max(p.Leader, 0)), base.LeaderEpoch(p.LeaderEpoch)}, nil
			}
		}
	}
	return view, nil
}

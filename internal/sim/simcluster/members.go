package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/raftmeta"
)

// removeTimeout limits how long RemoveNode may take.
const removeTimeout = 2 * time.Minute

// AddNode adds a node to the cluster and returns its ID.
func (c *Cluster) AddNode() int {
	c.t.Helper()
	id := c.Len() + 1
	c.add(id, true)
	c.Start(id)
	return id
}

// RemoveNode drains a node, which may be down, and removes it from the cluster permanently. The
// node is stopped and cannot be started again. RemoveNode calls t.Fatal if there is no other node
// to move a replica to.
func (c *Cluster) RemoveNode(id int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), removeTimeout)
	defer cancel()
	if err := c.TryRemoveNode(ctx, id); err != nil {
		c.t.Fatalf("replicationtest: %v", err)
	}
}

// TryRemoveNode is RemoveNode, but returns the error. It sends the request to each other node in turn, so it tolerates nodes going down in the
// meantime.
func (c *Cluster) TryRemoveNode(ctx context.Context, id int) error {
	c.node(id) // validate the ID
	for next, last := id, error(nil); ; {
		var by *leat.Log
		next, by = c.NextRunning(next, id)
		if by == nil {
			last = errors.Join(last, errors.New("no other node is running"))
		} else if last = c.removeBy(ctx, by, id); last == nil {
			break
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("removing node %d: %w; %s", id, errors.Join(last, ctx.Err()), c.shardsOn(id))
		case <-time.After(20 * time.Millisecond): // retry until a running node succeeds
		}
	}
	return c.Retire(id)
}

// Retire shuts down, isolates and wipes a node that has been removed from the cluster.
func (c *Cluster) Retire(id int) error {
	n := c.node(id)
	c.mu.Lock()
	n.removed = true
	c.mu.Unlock()
	if l := c.take(n); l != nil {
		if err := closeLog(l); err != nil {
			return fmt.Errorf("closing removed node %d: %w", id, err)
		}
	}
	c.net.Isolate(HostName(id))
	n.disk.Wipe()
	return nil
}

func (c *Cluster) removeBy(ctx context.Context, by *leat.Log, id int) error {
	err := by.DrainNode(ctx, uint64(id))
	if err == nil {
		err = by.RemoveNode(ctx, uint64(id))
	}
	if errors.Is(err, raftmeta.NodeRemoved) {
		return nil // removed by an earlier call whose response was lost
	}
	return err
}

// shardsOn describes the shards that have a replica on a node.
func (c *Cluster) shardsOn(id int) string {
	_, by := c.NextRunning(id, id)
	if by == nil {
		return "no other node is running"
	}
	info, err := by.ClusterInfo(c.t.Context())
	if err != nil {
		return err.Error()
	}
	info.Shards = slices.DeleteFunc(info.Shards, func(s leat.ShardInfo) bool {
		return !slices.ContainsFunc(s.Replicas, func(r leat.ReplicaInfo) bool { return int(r.Node) == id })
	})
	return fmt.Sprintf("the node has replicas of shards %+v", info.Shards)
}

// NextRunning returns the first running node that follows after, wrapping around and skipping node
// not. The Log is nil if there is no such node.
func (c *Cluster) NextRunning(after, not int) (int, *leat.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.nodes {
		id := (after+i)%len(c.nodes) + 1
		if l := c.nodes[id-1].log; l != nil && id != not {
			return id, l
		}
	}
	return after, nil
}

// presentLocked returns the Raft addresses of all nodes that have not been removed.
func (c *Cluster) presentLocked() map[uint64]string {
	present := make(map[uint64]string)
	for _, n := range c.nodes {
		if !n.removed {
			present[uint64(n.id)] = Address(n.id, RaftPort)
		}
	}
	return present
}

// IsRemoved reports whether a node has been removed from the cluster.
func (c *Cluster) IsRemoved(id int) bool {
	n := c.node(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	return n.removed
}

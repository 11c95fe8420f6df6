package leattest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/raftmeta"
)

// removeTimeout bounds how long RemoveNode may take.
const removeTimeout = 2 * time.Minute

// AddNode adds a node to the cluster and returns its number.
func (c *Cluster) AddNode() int {
	c.t.Helper()
	id := c.Len() + 1
	c.add(id, true)
	c.Start(id)
	return id
}

// RemoveNode drains a node, which may be down, and takes it out of the cluster for good:
// it is down from then on and cannot be started. It ends the test when the cluster has no
// other node to move a replica to.
func (c *Cluster) RemoveNode(id int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), removeTimeout)
	defer cancel()
	if err := c.removeNode(ctx, id); err != nil {
		c.t.Fatalf("leattest: %v", err)
	}
}

// removeNode asks one node after the other, so that those that it asks may go down
// meanwhile.
func (c *Cluster) removeNode(ctx context.Context, id int) error {
	c.node(id) // there is one
	for next, last := id, error(nil); ; {
		var by *leat.Log
		if next, by = c.another(next, id); by == nil {
			last = errors.Join(last, errors.New("no other node runs"))
		} else if last = c.removeBy(ctx, by, id); last == nil {
			break
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("node %d cannot be removed: %w; %s", id, errors.Join(last, ctx.Err()), c.shardsOn(id))
		case <-time.After(20 * time.Millisecond): // until one runs that can
		}
	}
	return c.retire(id)
}

// retire takes away the machine of a node that is no part of the cluster any more.
func (c *Cluster) retire(id int) error {
	n := c.node(id)
	c.mu.Lock()
	n.removed = true
	c.mu.Unlock()
	if l := c.take(n); l != nil {
		if err := closing(l); err != nil {
			return fmt.Errorf("closing node %d, which was removed: %w", id, err)
		}
	}
	c.net.Isolate(name(id))
	n.disk.Wipe()
	return nil
}

func (c *Cluster) removeBy(ctx context.Context, by *leat.Log, id int) error {
	err := by.DrainNode(ctx, uint64(id))
	if err == nil {
		err = by.RemoveNode(ctx, uint64(id))
	}
	if errors.Is(err, raftmeta.NodeRemoved) {
		return nil // by a call whose answer got lost
	}
	return err
}

// shardsOn tells of the shards that have replicas on a node.
func (c *Cluster) shardsOn(id int) string {
	_, by := c.another(id, id)
	if by == nil {
		return "no other node runs"
	}
	info, err := by.ClusterInfo(c.t.Context())
	if err != nil {
		return err.Error()
	}
	info.Shards = slices.DeleteFunc(info.Shards, func(s leat.ShardInfo) bool {
		return !slices.ContainsFunc(s.Replicas, func(r leat.ReplicaInfo) bool { return int(r.Node) == id })
	})
	return fmt.Sprintf("it is in the shards %+v", info.Shards)
}

// another returns the node that runs and comes next after one in a circle, but not a
// certain one; nil when there is none.
func (c *Cluster) another(after, not int) (int, *leat.Log) {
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

// presentLocked returns the Raft addresses of the nodes that were not removed.
func (c *Cluster) presentLocked() map[uint64]string {
	present := make(map[uint64]string)
	for _, n := range c.nodes {
		if !n.removed {
			present[uint64(n.id)] = address(n.id, raftPort)
		}
	}
	return present
}

func (c *Cluster) isRemoved(id int) bool {
	n := c.node(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	return n.removed
}

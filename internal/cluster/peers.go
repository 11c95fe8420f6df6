package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// founders returns the nodes that bootstrapped the cluster; nil before bootstrap or if this node
// joined later. RPC handlers may call it during bootstrap.
func (c *Node) founders() []identity.Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity.Founders
}

// loadPeers reads what rememberPeers stored.
func (c *Node) loadPeers() error {
	v, ok, err := c.store.Get(identity.PeersSetting)
	if err != nil || !ok {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := json.Unmarshal(v, &c.known); err != nil {
		return fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, identity.PeersSetting, err)
	}
	c.storedPeers = c.known
	return nil
}

// rememberPeers persists the current peers. By the next start, all configured seeds and founders
// may have been replaced.
//
// The next start waits for some of these peers; see checkNotStale. The only voter therefore omits
// fenced peers: they may not have finished joining, which they cannot do before it has started.
func (c *Node) rememberPeers(img *raftmeta.Image) error {
	meta := img.Shard(raftmeta.MetadataShard)
	onlyVoter := slices.Equal(meta.Voters(), []base.NodeID{c.self}) &&
		!slices.ContainsFunc(meta.Replicas, func(r raftmeta.Replica) bool { return r.State == raftmeta.ReplicaRemoving })
	var peers, stored []identity.Member
	for b := range img.Brokers() {
		if b.ID == c.self {
			continue
		}
		m := identity.Member{Node: b.ID, RaftAddr: b.RaftAddr}
		peers = append(peers, m)
		if b.Live() || !onlyVoter {
			stored = append(stored, m)
		}
	}
	c.mu.Lock()
	same := slices.Equal(stored, c.storedPeers)
	c.known, c.storedPeers = peers, stored
	c.mu.Unlock()
	if same {
		return nil
	}
	v, err := json.Marshal(stored)
	if err != nil {
		return err
	}
	return c.store.Update(func(tx *store.Tx) error { return tx.Set(identity.PeersSetting, v) })
}

// otherSeeds returns the seeds, founders and last known peers, without this node, sorted by id.
func (c *Node) otherSeeds() []identity.Member {
	all := make(map[base.NodeID]string)
	for n, addr := range c.cfg.Seeds {
		all[base.NodeID(n)] = addr
	}
	for _, m := range c.founders() {
		all[m.Node] = m.RaftAddr
	}
	c.mu.Lock()
	for _, m := range c.known {
		all[m.Node] = m.RaftAddr
	}
	c.mu.Unlock()
	maps.Copy(all, c.ages.contactAddrs())
	delete(all, c.self)
	out := make([]identity.Member, 0, len(all))
	for _, n := range slices.Sorted(maps.Keys(all)) {
		out = append(out, identity.Member{Node: n, RaftAddr: all[n]})
	}
	return out
}

// nodeAt returns the node with the given Raft address, or 0 if unknown.
func (c *Node) nodeAt(addr string) base.NodeID {
	for _, m := range c.otherSeeds() {
		if m.RaftAddr == addr {
			return m.Node
		}
	}
	return 0
}

// nodesKnown returns the last known size of the cluster, or 0 if unknown.
func (c *Node) nodesKnown() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.known) == 0 {
		return 0
	}
	return len(c.known) + 1
}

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
	return nil
}

// knownPeer is an element of identity.PeersSetting.
type knownPeer struct {
	identity.Member
	// Optional is set for a fenced node without a vote on the metadata. It may not have finished
	// joining, which it cannot do before the voters have started.
	Optional bool `json:"optional,omitempty"`
}

// knownPeers returns the last known peers, which must not be modified.
func (c *Node) knownPeers() []knownPeer {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known
}

// rememberPeers persists the current peers. By the next start, all configured seeds and founders
// may have been replaced.
func (c *Node) rememberPeers(img *raftmeta.Image) error {
	meta := img.Shard(raftmeta.MetadataShard)
	var peers []knownPeer
	for b := range img.Brokers() {
		if b.ID == c.self {
			continue
		}
		mayVote := slices.Contains(meta.Voters(), b.ID) || slices.Contains(meta.Before, b.ID)
		peers = append(peers, knownPeer{identity.Member{Node: b.ID, RaftAddr: b.RaftAddr}, !b.Live() && !mayVote})
	}
	c.mu.Lock()
	same := slices.Equal(peers, c.known)
	c.known = peers
	c.mu.Unlock()
	if same {
		return nil
	}
	v, err := json.Marshal(peers)
	if err != nil {
		return err
	}
	return c.store.Update(func(tx *store.Tx) error { return tx.Set(identity.PeersSetting, v) })
}

// otherSeeds returns the seeds, founders and last known peers, without this node, sorted by id.
// Nodes that are known to have moved are listed by their Raft names.
func (c *Node) otherSeeds() []identity.Member {
	all := make(map[base.NodeID]string)
	for n, addr := range c.cfg.Seeds {
		all[base.NodeID(n)] = addr
	}
	for _, m := range c.founders() {
		all[m.Node] = m.RaftAddr
	}
	for n, at := range c.locations.all() {
		if _, ok := all[n]; ok {
			all[n] = at.Name
		}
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

// nodeAt returns the node with the given Raft name, or 0 if unknown.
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

// peersNeeded returns how many peers must confirm this node's directory at startup. That is no more
// than a metadata quorum needs, so the check never blocks a cluster that could run.
func (c *Node) peersNeeded() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	voters := 1 // at most
	for _, p := range c.known {
		if !p.Optional {
			voters++
		}
	}
	return min(voters/2, othersNeeded(len(c.known)+1))
}

package join

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Founders returns the nodes that bootstrapped the cluster; nil before bootstrap or if this node
// joined later. RPC handlers may call it during bootstrap.
func (j *Joiner) Founders() []identity.Member {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.identity.Founders
}

// loadPeers reads what RememberPeers stored.
func (j *Joiner) loadPeers() error {
	v, ok, err := j.core.Store.Get(identity.PeersSetting)
	if err != nil || !ok {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := json.Unmarshal(v, &j.known); err != nil {
		return fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, identity.PeersSetting, err)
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
func (j *Joiner) knownPeers() []knownPeer {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.known
}

// isKnownPeer reports whether node is one of the last known peers.
func (j *Joiner) isKnownPeer(node base.NodeID) bool {
	return slices.ContainsFunc(j.knownPeers(), func(p knownPeer) bool { return p.Node == node })
}

// RememberPeers persists the current peers. By the next start, all configured seeds and founders
// may have been replaced. It also compares the seeds with those peers.
func (j *Joiner) RememberPeers(img *raftmeta.Image) error {
	j.warnOfSeeds(img)
	meta := img.Shard(raftmeta.MetadataShard)
	var peers []knownPeer
	for b := range img.Brokers() {
		if b.ID == j.core.Self {
			continue
		}
		mayVote := slices.Contains(meta.Voters(), b.ID) || slices.Contains(meta.Before, b.ID)
		peers = append(peers, knownPeer{identity.Member{Node: b.ID, RaftAddr: b.RaftAddr}, !b.Live() && !mayVote})
	}
	j.mu.Lock()
	same := slices.Equal(peers, j.known)
	j.known = peers
	j.mu.Unlock()
	if same {
		return nil
	}
	v, err := json.Marshal(peers)
	if err != nil {
		return err
	}
	return j.core.Store.Update(func(tx *store.Tx) error { return tx.Set(identity.PeersSetting, v) })
}

// OtherSeeds returns the seeds, founders and last known peers, without this node, sorted by id.
// A stored address overrides that of a seed. Nodes that are known to have moved are listed by their Raft names.
func (j *Joiner) OtherSeeds() []identity.Member {
	all := make(map[base.NodeID]string)
	j.mu.Lock()
	if len(j.known) == 0 {
		for _, m := range j.identity.JoinedThrough {
			all[m.Node] = m.RaftAddr
		}
	}
	j.mu.Unlock()
	for n, addr := range j.seeds {
		all[base.NodeID(n)] = addr
	}
	for _, m := range j.Founders() {
		all[m.Node] = m.RaftAddr
	}
	for n, at := range j.locations.all() {
		if _, ok := all[n]; ok {
			all[n] = at.Name
		}
	}
	j.mu.Lock()
	for _, m := range j.known {
		all[m.Node] = m.RaftAddr
	}
	j.mu.Unlock()
	maps.Copy(all, j.Ages.contactAddrs())
	delete(all, j.core.Self)
	out := make([]identity.Member, 0, len(all))
	for _, n := range slices.Sorted(maps.Keys(all)) {
		out = append(out, identity.Member{Node: n, RaftAddr: all[n]})
	}
	return out
}

// nodeAt returns the node with the given Raft name, or 0 if unknown.
func (j *Joiner) nodeAt(addr string) base.NodeID {
	for _, m := range j.OtherSeeds() {
		if m.RaftAddr == addr {
			return m.Node
		}
	}
	return 0
}

// NodesKnown returns the last known size of the cluster, or 0 if unknown.
func (j *Joiner) NodesKnown() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.known) == 0 {
		return 0
	}
	return len(j.known) + 1
}

// PeersNeeded returns how many peers must confirm this node's directory at startup. That is no more
// than a metadata quorum needs, so the check never blocks a cluster that could run.
func (j *Joiner) PeersNeeded() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	voters := 1 // at most
	for _, p := range j.known {
		if !p.Optional {
			voters++
		}
	}
	return min(voters/2, othersNeeded(len(j.known)+1))
}

// RaftName returns the Raft name of a node that has moved or is one of OtherSeeds, or "".
func (j *Joiner) RaftName(node base.NodeID) string {
	for _, m := range j.OtherSeeds() {
		if m.Node == node {
			return m.RaftAddr
		}
	}
	return j.locations.all()[node].Name
}

// NoteContact records a member that has contacted this node, and may have replaced the known peers.
func (j *Joiner) NoteContact(node base.NodeID, addr string) { j.Ages.noteContact(node, addr) }

// Locations returns the addresses of the nodes that have moved. The result must not be modified.
func (j *Joiner) Locations() identity.Locations { return j.locations.all() }

package cluster

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// identity describes the node that owns a directory. It is stored as JSON under identitySetting.
// Fields are only ever added.
type identity struct {
	Version   int         `json:"version"` // 1, or 2 once there is a Generation
	NodeID    base.NodeID `json:"node_id"`
	Directory []byte      `json:"directory"` // random id, regenerated at each start until ClusterID is set
	// ClusterID is empty until the node has formed or joined a cluster. The following fields are
	// set with it.
	ClusterID string `json:"cluster_id,omitempty"`
	// Replica is this node's replica id in the metadata shard. Founders are the nodes that
	// bootstrapped the shard, with replica ids 1, 2, ...; nil if this node joined later.
	Replica  base.ReplicaID `json:"replica,omitempty"`
	Founders []member       `json:"founders,omitempty"`
	// Incarnations identifies the process of each seed that responded during bootstrap. Only that
	// process may start the founder's replica without asking all other founders.
	Incarnations map[base.NodeID][]byte `json:"incarnations,omitempty"`
	// RaftAddr is the node's address when it became a member. It cannot change.
	RaftAddr string `json:"raft_addr,omitempty"`
	lineage
	// Rejoins is set if the node must rejoin its cluster to get a new metadata replica. ClusterID
	// is empty until then.
	Rejoins bool `json:"rejoins,omitempty"`
}

// member is a node id with its Raft address.
type member struct {
	Node     base.NodeID `json:"node"`
	RaftAddr string      `json:"raft_addr"`
}

const (
	identitySetting = "cluster-identity"
	identityVersion = 1
	// identityVersionForced marks a node that went through quorum-loss recovery. Earlier versions
	// would mistake it for a member of the old cluster.
	identityVersionForced = 2
	// peersSetting stores the last known peers, as a JSON list of member.
	peersSetting = "cluster-peers"
)

// loadIdentity returns the directory's identity, creating one for a new directory. A standalone
// Log's directory stays unchanged until the cluster is formed. A directory of another node or
// cluster is rejected.
func loadIdentity(s *store.Store, dir string, cfg *Config) (id identity, err error) {
	used := cfg.Held != nil
	err = s.Update(func(tx *store.Tx) error {
		v, ok, err := tx.Get(identitySetting)
		if err != nil {
			return err
		}
		if ok {
			if err := json.Unmarshal(v, &id); err != nil {
				return fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, identitySetting, err)
			}
			switch {
			case id.Version > identityVersionForced:
				return fmt.Errorf("%w: setting %q has version %d, this version reads up to %d", store.ErrNewerFormat, identitySetting, id.Version, identityVersionForced)
			case len(id.Directory) != len(raftmeta.Directory{}) || id.ClusterID != "" && id.Replica == 0:
				return fmt.Errorf("%w: setting %q is incomplete", store.ErrCorrupt, identitySetting)
			case id.NodeID != base.NodeID(cfg.NodeID):
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("directory belongs to node %d, not to node %d", id.NodeID, cfg.NodeID)}
			case cfg.ClusterID != "" && id.ClusterID != "" && id.ClusterID != cfg.ClusterID:
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("directory belongs to cluster %q, not to %q", id.ClusterID, cfg.ClusterID)}
			case id.RaftAddr != "" && id.RaftAddr != cfg.RaftAddr:
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("RaftAddr of node %d is %s and cannot change to %s: remove the node, and add it with a new id and an "+
					"empty directory", id.NodeID, id.RaftAddr, cfg.RaftAddr)}
			}
			if id.ClusterID != "" || id.Rejoins {
				return nil
			}
			// This may be a copy from before the node joined, which the cluster would mistake for
			// the current directory.
			id.Directory = newDirectory()
			return setIdentity(tx, &id)
		}
		id = identity{Version: identityVersion, NodeID: base.NodeID(cfg.NodeID), Directory: newDirectory()}
		if used {
			return nil
		}
		return setIdentity(tx, &id)
	})
	return id, err
}

// founders returns the nodes that bootstrapped the cluster; nil before bootstrap or if this node
// joined later. RPC handlers may call it during bootstrap.
func (c *Node) founders() []member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity.Founders
}

// loadPeers reads what rememberPeers stored.
func (c *Node) loadPeers() error {
	v, ok, err := c.store.Get(peersSetting)
	if err != nil || !ok {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := json.Unmarshal(v, &c.known); err != nil {
		return fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, peersSetting, err)
	}
	return nil
}

// rememberPeers persists the current peers. By the next start, all configured seeds and founders
// may have been replaced.
func (c *Node) rememberPeers(img *raftmeta.Image) error {
	var peers []member
	for b := range img.Brokers() {
		if b.ID != c.self {
			peers = append(peers, member{b.ID, b.RaftAddr})
		}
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
	return c.store.Update(func(tx *store.Tx) error { return tx.Set(peersSetting, v) })
}

func setIdentity(tx *store.Tx, id *identity) error {
	v, err := json.Marshal(id)
	if err != nil {
		return err
	}
	return tx.Set(identitySetting, v)
}

// Refuse returns a *engine.DirectoryError if the directory belongs to a cluster node.
func Refuse(s *store.Store, dir string) error {
	_, ok, err := s.Get(identitySetting)
	if ok {
		return &engine.DirectoryError{Dir: dir, Rule: "directory belongs to a cluster node and cannot be opened without Config.Cluster"}
	}
	return err
}

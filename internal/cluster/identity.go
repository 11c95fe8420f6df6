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

// identity is what a directory says of the node that it belongs to, as JSON
// under identitySetting. Fields are only ever added.
type identity struct {
	Version   int         `json:"version"` // 1, or 2 once there is a Generation
	NodeID    base.NodeID `json:"node_id"`
	Directory []byte      `json:"directory"` // drawn anew at each start until there is a ClusterID
	// ClusterID is empty until the node has formed or joined a cluster. What follows
	// is set with it.
	ClusterID string `json:"cluster_id,omitempty"`
	// Replica is this node's replica of the metadata's Raft group. Founders are the
	// nodes that started the group, with the replica ids 1, 2, ...; it is nil when this
	// one has joined.
	Replica  base.ReplicaID `json:"replica,omitempty"`
	Founders []member       `json:"founders,omitempty"`
	// Incarnations has the process of each seed that responded when the cluster was formed. That process, and no
	// later one, may start the founder's replica without asking all other founders.
	Incarnations map[base.NodeID][]byte `json:"incarnations,omitempty"`
	// RaftAddr is where the node was when it entered; it cannot move.
	RaftAddr string `json:"raft_addr,omitempty"`
	lineage
	// Rejoins says that the node is to join its cluster anew, for a new replica of the metadata. ClusterID
	// is empty until it has.
	Rejoins bool `json:"rejoins,omitempty"`
}

// member is a node that forms a cluster.
type member struct {
	Node     base.NodeID `json:"node"`
	RaftAddr string      `json:"raft_addr"`
}

const (
	identitySetting = "cluster-identity"
	identityVersion = 1
	// identityVersionForced is of a node that earlier versions would take for one of the cluster that it was
	// left over from.
	identityVersionForced = 2
	// peersSetting has the other nodes that this one knew last, a list of member as
	// JSON.
	peersSetting = "cluster-peers"
)

// loadIdentity returns what the directory says, and marks a new one, unless it is used: that is a Log's
// without a cluster until there is one. A directory that belongs to another node or cluster is refused.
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
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("it belongs to node %d, not to node %d", id.NodeID, cfg.NodeID)}
			case cfg.ClusterID != "" && id.ClusterID != "" && id.ClusterID != cfg.ClusterID:
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("it belongs to cluster %q, not to %q", id.ClusterID, cfg.ClusterID)}
			case id.RaftAddr != "" && id.RaftAddr != cfg.RaftAddr:
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("its node %d has RaftAddr %s, which cannot become %s: remove the node, and add it under another number with an empty directory", id.NodeID, id.RaftAddr, cfg.RaftAddr)}
			}
			if id.ClusterID != "" || id.Rejoins {
				return nil
			}
			// It may be a copy from before the node came into its cluster, which would take it for what it is now.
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

// founders are the nodes that formed the cluster, nil before that and where this node has
// joined. Calls of others ask while the node enters.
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

// rememberPeers stores who the other nodes are: when this one starts again, those that its
// config and its directory name may all have been replaced.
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

// Refuse returns a *engine.DirectoryError for the directory of a cluster's node.
func Refuse(s *store.Store, dir string) error {
	_, ok, err := s.Get(identitySetting)
	if ok {
		return &engine.DirectoryError{Dir: dir, Rule: "it belongs to a node of a cluster and cannot be opened without Config.Cluster"}
	}
	return err
}

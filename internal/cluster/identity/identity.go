// Package identity stores which node and cluster a data directory belongs to and where the nodes
// are, and rejects a directory that belongs to another node or cluster.
package identity

import (
	"crypto/rand"
	"encoding/json"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Identity describes the node that owns a directory. It is stored as JSON under Setting.
// Fields are only ever added.
type Identity struct {
	Version   int         `json:"version"` // 1, or 2 once there is a Generation
	NodeID    base.NodeID `json:"node_id"`
	Directory []byte      `json:"directory"` // random id, regenerated at each start until ClusterID is set
	// ClusterID is empty until the node has formed or joined a cluster. The following fields are
	// set with it.
	ClusterID string `json:"cluster_id,omitempty"`
	// Replica is this node's replica id in the metadata shard. Founders are the nodes that
	// bootstrapped the shard, with replica ids 1, 2, ...; nil if this node joined later.
	Replica  base.ReplicaID `json:"replica,omitempty"`
	Founders []Member       `json:"founders,omitempty"`
	// Incarnations identifies the process of each seed that responded during bootstrap. Only the
	// recorded process may start a seed's initial replica without first contacting all other seeds.
	Incarnations map[base.NodeID][]byte `json:"incarnations,omitempty"`
	// JoinedThrough lists the members that the node asked to add it. They stand in for PeersSetting
	// until the node has received the metadata.
	JoinedThrough []Member `json:"joined_through,omitempty"`
	// RaftAddr is the node's Raft name; see Location.
	RaftAddr string `json:"raft_addr,omitempty"`
	Lineage
	// Rejoins is set if the node must rejoin its cluster to get a new metadata replica. ClusterID
	// is empty until then.
	Rejoins bool `json:"rejoins,omitempty"`
}

// Member is a node id with its Raft name; see Location.
type Member struct {
	Node     base.NodeID `json:"node"`
	RaftAddr string      `json:"raft_addr"`
}

const (
	// Setting is the store setting that holds the Identity.
	Setting = "cluster-identity"
	version = 1
	// VersionForced marks a node that went through quorum-loss recovery. Earlier versions
	// would mistake it for a member of the old cluster.
	VersionForced = 2
	// RaftDirectory is the subdirectory for Raft's own files.
	RaftDirectory = "raft"
	// PeersSetting stores the last known peers, as a JSON list of Member with optional further fields.
	PeersSetting = "cluster-peers"
)

// Config describes the node that opens a directory.
type Config struct {
	NodeID     base.NodeID
	ClusterID  string // "" accepts any cluster
	Standalone bool   // the directory has the state of a standalone Log
	Renew      bool   // the directory may have one of the ids that follow NodeID
	// SeedsError, if not nil, is Load's error for a directory that belongs to no cluster yet.
	SeedsError error
}

// Parse decodes the value of Setting. It returns storetype.ErrCorrupt or storetype.ErrNewerFormat.
func Parse(v []byte) (id Identity, err error) {
	if err := json.Unmarshal(v, &id); err != nil {
		return id, fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, Setting, err)
	}
	if id.Version > VersionForced {
		return id, fmt.Errorf("%w: setting %q has version %d, this version reads up to %d", storetype.ErrNewerFormat, Setting, id.Version, VersionForced)
	}
	return id, nil
}

// Load returns the directory's identity, creating one for a new directory. A standalone
// Log's directory stays unchanged until the cluster is formed. A directory of another node or
// cluster is rejected, with a *RenewedError if cfg.Renew accepts its id.
func Load(s *store.Store, dir string, cfg Config) (id Identity, err error) {
	err = s.Update(func(tx *store.Tx) error {
		v, ok, err := tx.Get(Setting)
		if err != nil {
			return err
		}
		if ok {
			id, err = Parse(v)
			if err != nil {
				return err
			}
			member := id.ClusterID != "" || id.Rejoins
			if !member {
				id.NodeID = cfg.NodeID // the stored id was only tried, and the cluster may have rejected it
			}
			switch {
			case len(id.Directory) != len(raftmeta.Directory{}) || id.ClusterID != "" && id.Replica == 0:
				return fmt.Errorf("%w: setting %q is incomplete", storetype.ErrCorrupt, Setting)
			case cfg.Renew && Renews(id.NodeID, cfg.NodeID):
				return &RenewedError{id.NodeID}
			case id.NodeID != cfg.NodeID:
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("directory belongs to node %d, not to node %d; correct NodeID (--node-id), or use another directory",
					id.NodeID, cfg.NodeID)}
			case cfg.ClusterID != "" && id.ClusterID != "" && id.ClusterID != cfg.ClusterID:
				return &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("directory belongs to cluster %q, not to %q; correct ClusterID (--cluster-id), or use another directory",
					id.ClusterID, cfg.ClusterID)}
			}
			if member {
				return nil
			}
			// This may be a copy from before the node joined, which the cluster would mistake for
			// the current directory.
			id.Directory = NewDirectory()
		} else {
			id = Identity{Version: version, NodeID: cfg.NodeID, Directory: NewDirectory()}
		}
		if cfg.SeedsError != nil || cfg.Standalone && !ok {
			return cfg.SeedsError
		}
		return id.Save(tx)
	})
	return id, err
}

// Save writes the identity in tx.
func (id *Identity) Save(tx *store.Tx) error {
	v, err := json.Marshal(id)
	if err != nil {
		return err
	}
	return tx.Set(Setting, v)
}

// Refuse returns a *engine.DirectoryError if the directory belongs to a cluster node.
func Refuse(s *store.Store, dir string, readOnly bool) error {
	_, ok, err := s.Get(Setting)
	if ok && readOnly {
		return &engine.DirectoryError{Dir: dir, Rule: "directory belongs to a cluster node, whose data may be partial or stale; read a running node or a backup of the cluster"}
	}
	if ok {
		return &engine.DirectoryError{Dir: dir, Rule: "directory belongs to a cluster node and cannot be opened without Config.Cluster (--node-id)"}
	}
	return err
}

// NewDirectory returns a random id for an empty directory.
func NewDirectory() []byte {
	d := make([]byte, len(raftmeta.Directory{}))
	_, _ = rand.Read(d) // documented never to fail
	return d
}

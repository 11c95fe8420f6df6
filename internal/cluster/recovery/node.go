package recovery

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Node is a stopped node whose owner accepts the loss of damaged data. It implements loss.Node.
type Node struct {
	store *store.Store
	id    identity.Identity
	image *raftmeta.Image
}

// OpenNode reads the metadata of a cluster's member. s may be a copy of the store in dir, and fs is as in multiraft.Config.
func OpenNode(s *store.Store, fs *multiraft.FS, dir string) (*Node, error) {
	v, _, err := s.Get(identity.Setting)
	if err != nil {
		return nil, err
	}
	id, err := identity.Parse(v)
	if err != nil {
		return nil, err
	}
	machine := raftmeta.NewMachine()
	if err = s.CheckReplica(raftmeta.MetadataShard, id.Replica); err == nil {
		err = multiraft.ReadMeta(s, storetype.LogReplica{Shard: raftmeta.MetadataShard, Replica: id.Replica}, fs, filepath.Join(dir, identity.RaftDirectory), machine)
	}
	switch err = errors.Join(err, machine.Err()); {
	case errors.Is(err, storetype.ErrCorrupt):
		return nil, fmt.Errorf("the node's copy of the cluster metadata is damaged: %w. If the cluster has other nodes, start this node so that "+
			"it gets their copy, then stop it and repeat the salvage. Otherwise restore a backup", err)
	case err != nil:
		return nil, err
	case machine.Image().ClusterID() == "":
		return nil, fmt.Errorf("node %d has not received the cluster metadata; start it once, then stop it and repeat the salvage", id.NodeID)
	}
	return &Node{s, id, machine.Image()}, nil
}

// ID returns the node's id.
func (n *Node) ID() base.NodeID { return n.id.NodeID }

// Image returns the node's copy of the metadata, including its uncommitted entries.
func (n *Node) Image() *raftmeta.Image { return n.image }

// ResetReplica is multiraft.Reset.
func (n *Node) ResetReplica(shard *raftmeta.Shard, replica base.ReplicaID) error {
	var learners []base.ReplicaID
	for _, r := range shard.Replicas {
		if r.ID != replica {
			learners = append(learners, r.ID)
		}
	}
	return multiraft.Reset(n.store, storetype.LogReplica{Shard: shard.ID, Replica: replica}, n.id.RaftAddr, shard.Joins(replica), learners)
}

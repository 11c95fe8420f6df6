package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// A cluster whose majority is lost for good goes on with what is left. Each Raft group gets one of the
// replicas that are left as its only member, all those of a directory in one write, which also gives the
// node's identity its next generation. Where the metadata goes on it then forgets the nodes that are lost.
//
// Where the metadata has its majority, the cluster runs, and only the shards are looked at that stand still, see
// keepLast.

// recoverySetting has the raftmeta.Forget that the metadata may not have yet.
const recoverySetting = "cluster-recovery"

// RecoverConfig is what Recover needs.
type RecoverConfig struct {
	Dir     string   // of a node that does not run
	Lost    []uint64 // the nodes that never come back
	Others  []Remains
	Execute bool

	// The machine's if they are nil; no diagnostics without a Logger.
	FS      store.FS
	RaftFS  *replication.FS
	Network replication.Network // on which lost nodes are looked for
	Clock   base.Clock
	Logger  *slog.Logger
}

// Remains is what a node that is left has. Several such nodes have to know it of each other.
type Remains struct {
	Node      base.NodeID `json:"node"`
	ClusterID string      `json:"cluster"`
	lineage
	Lost []base.NodeID `json:"lost"`
	// Left are the other nodes that are not lost.
	Left []base.NodeID `json:"left"`
	// Shards are those with a replica on the node, the metadata's first.
	Shards []RemainingShard `json:"shards"`

	NextShard     base.ShardID     `json:"next_shard"`
	NextPartition base.PartitionID `json:"next_partition"`
}

// ParseRemains reads a Recovery that another node has written as JSON.
func ParseRemains(report []byte) (r Remains, err error) {
	if err = json.Unmarshal(report, &r); err == nil && r.Node == 0 {
		err = errors.New("it names no node")
	}
	return r, err
}

// RemainingShard is a replica that is left.
type RemainingShard struct {
	Shard   base.ShardID   `json:"shard"`
	Replica base.ReplicaID `json:"replica"`
	replication.Standing
	Partitions []RemainingPartition `json:"partitions"`
}

// RemainingPartition is what a replica has of a partition.
type RemainingPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Records   int64  `json:"records"`
	// NewestMs is the highest timestamp, -1 where there is no record.
	NewestMs int64 `json:"newest_ms"`
}

// Recovery is what Recover has found, and done.
type Recovery struct {
	Remains
	// Goes has the shards that go on with this node's replica. The other ones that it has are behind those
	// of other nodes, and are built anew.
	Goes []base.ShardID `json:"goes_on"`
	// Gone are the partitions of which no replica is left.
	Gone []RemainingPartition `json:"gone"`
	// Anew are those that begin again without records: the only replica that is left of their shards is from
	// before them.
	Anew []RemainingPartition `json:"anew"`
	// Runs says that the metadata has its majority. Then Shards are those alone that stand still and have their last
	// replica on this node. Next are the nodes with the last replicas of others, and Several are partitions that stand
	// still with more than one replica left: none of these goes on.
	Runs    bool                 `json:"runs,omitempty"`
	Next    []base.NodeID        `json:"next,omitempty"`
	Several []RemainingPartition `json:"several,omitempty"`
	// First is the node that has to be started first, as the metadata goes on there. It is 0 while another
	// node's Remains are missing.
	First base.NodeID `json:"first"`
	// Copy is where the directory was copied to before it was changed.
	Copy string `json:"copy,omitempty"`
}

// Recover tells what the directory of a node has that is left of a cluster without its majority, and with
// Execute lets the cluster go on with that. It refuses while a lost node answers, and where nothing here stands
// still without the lost nodes. The error is a *engine.DirectoryError, store.ErrLocked, or says what else is
// wrong; the directory then is as it was.
func Recover(ctx context.Context, cfg RecoverConfig) (_ *Recovery, err error) {
	cfg.Clock = cmp.Or[base.Clock](cfg.Clock, base.SystemClock{})
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Network = cmp.Or[replication.Network](cfg.Network, replication.TCP{})
	switch ok, err := store.Exists(cfg.FS, cfg.Dir); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &engine.DirectoryError{Dir: cfg.Dir, Rule: "it does not exist, so there is no log in it: name the directory of the node that is left"}
	case err != nil:
		return nil, err
	case !ok:
		return nil, &engine.DirectoryError{Dir: cfg.Dir, Rule: "there is no log in it"}
	}
	s, err := store.Open(store.Options{Dir: cfg.Dir, FS: cfg.FS, Clock: cfg.Clock, Logger: cfg.Logger})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	r := &recovery{cfg: cfg, store: s, machine: raftmeta.NewMachine()}
	if err := r.look(); err != nil {
		return nil, err
	}
	if err := r.checkLost(ctx); err != nil {
		return nil, err
	}
	if err := r.survey(); err != nil {
		return nil, err
	}
	if err := r.compare(); err != nil {
		return nil, err
	}
	if cfg.Execute {
		if err := r.execute(); err != nil {
			return nil, err
		}
	}
	return &r.found, nil
}

// recovery is a Recover under way.
type recovery struct {
	cfg     RecoverConfig
	store   *store.Store
	id      identity
	machine *raftmeta.Machine
	lost    []base.NodeID
	last    map[base.ShardID]bool // that go on where the metadata has its majority
	found   Recovery
	// kept has, for each shard, the node and the replica that are ahead of the others.
	kept map[base.ShardID]keptReplica
}

type keptReplica struct {
	node base.NodeID
	RemainingShard
}

func (r *recovery) refuse(format string, args ...any) error {
	return &engine.DirectoryError{Dir: r.cfg.Dir, Rule: fmt.Sprintf(format, args...)}
}

// NodeList names nodes: "node 2", "nodes 2, 3 and 4".
func NodeList(ids []base.NodeID) string {
	if len(ids) == 0 {
		return "no node"
	}
	text := fmt.Sprint(ids[0])
	for i, id := range ids[1:] {
		if i == len(ids)-2 {
			text += " and"
		} else {
			text += ","
		}
		text += fmt.Sprint(" ", id)
	}
	if len(ids) == 1 {
		return "node " + text
	}
	return "nodes " + text
}

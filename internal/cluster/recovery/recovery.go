// Package recovery recovers a cluster from permanent quorum loss, in the directory of a stopped
// node. Each Raft group is forced to have one survivor as its only member. All replicas in a
// directory change in one atomic write, which also increments the generation in the node's
// identity. The surviving metadata replica then forgets the lost nodes.
//
// If the metadata still has its quorum, the cluster is running, and only the shards without a
// quorum are recovered. The node does that at its next start; see KeepSetting.
package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/raftmeta"
)

// The store settings in which Recover leaves a command for the node's next start.
const (
	// ForgetSetting stores a raftmeta.Forget until the metadata has applied it.
	ForgetSetting = "cluster-recovery"
	// KeepSetting stores a raftmeta.KeepReplicas, without Voters.
	KeepSetting = "cluster-keeping"
)

// Pending returns the command stored under one of those settings, or nil if there is none.
func Pending[C raftmeta.Command](s *store.Store, setting string) (none C, err error) {
	body, ok, err := s.Get(setting)
	if err != nil || !ok {
		return none, err
	}
	cmd, err := raftmeta.DecodeCommand(body)
	pending, ok := cmd.(C)
	if err != nil || !ok {
		return none, errors.Join(fmt.Errorf("%w: setting %q", storetype.ErrCorrupt, setting), err)
	}
	return pending, nil
}

// Config configures Recover.
type Config struct {
	Dir     string   // of a stopped node
	Lost    []uint64 // the permanently lost nodes
	Others  []Remains
	Execute bool
	Keys    cryptfs.Keys // of an encrypted directory

	// FS, Network and Clock default to the operating system's, and RaftFS to FS. A nil Logger disables
	// logging.
	FS      db.FS
	RaftFS  *multiraft.FS
	Network multiraft.Network // used to probe the lost nodes
	Clock   base.Clock
	Logger  *slog.Logger
}

// Remains describes the replicas of a surviving node. If several nodes survive, each needs the
// others' Remains.
type Remains struct {
	Node      base.NodeID `json:"node"`
	ClusterID string      `json:"cluster"`
	identity.Lineage
	Lost []base.NodeID `json:"lost"`
	// Left lists the other surviving nodes.
	Left []base.NodeID `json:"left"`
	// Shards lists the node's replicas, the metadata shard first.
	Shards []RemainingShard `json:"shards"`

	NextShard     base.ShardID     `json:"next_shard"`
	NextPartition base.PartitionID `json:"next_partition"`
}

// ParseRemains parses the JSON Report of another node.
func ParseRemains(report []byte) (r Remains, err error) {
	if err = json.Unmarshal(report, &r); err == nil && r.Node == 0 {
		err = errors.New("report has no node id")
	}
	return r, err
}

// RemainingShard is a surviving replica.
type RemainingShard struct {
	Shard   base.ShardID   `json:"shard"`
	Replica base.ReplicaID `json:"replica"`
	multiraft.Standing
	Partitions []RemainingPartition `json:"partitions"`
}

// RemainingPartition describes a partition in a surviving replica.
type RemainingPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Records   int64  `json:"records"`
	// NewestMs is the highest timestamp, or -1 if there are no records.
	NewestMs int64 `json:"newest_ms"`
}

// Report describes what Recover found and did.
type Report struct {
	Remains
	// Goes lists the shards that continue from this node's replica. Its other replicas are behind
	// those of other survivors, and will be rebuilt.
	Goes []base.ShardID `json:"goes_on"`
	// LostPartitions lists the partitions without a surviving replica.
	LostPartitions []RemainingPartition `json:"gone"`
	// EmptiedPartitions lists the partitions that restart empty, because the surviving replica of their shard
	// predates them.
	EmptiedPartitions []RemainingPartition `json:"anew"`
	// Runs is set if the metadata has its quorum. Shards then lists only the shards without a
	// quorum whose last replica is on this node. Next lists the nodes with the last replicas of
	// other such shards, and Several the partitions without a quorum that have more than one
	// surviving replica; neither is recovered.
	Runs    bool                 `json:"runs,omitempty"`
	Next    []base.NodeID        `json:"next,omitempty"`
	Several []RemainingPartition `json:"several,omitempty"`
	// First is the node to start first, because the metadata continues from its replica. It is 0
	// while another node's Remains are missing.
	First base.NodeID `json:"first"`
	// Copy is the path of the backup taken before the directory was changed.
	Copy string `json:"copy,omitempty"`
}

// Recover inspects the directory of a node that survived a quorum loss and, with Execute,
// reconfigures the cluster to continue from it. It fails if a lost node responds, or if no local
// replica lacks a quorum without the lost nodes.
//
// The error is a *engine.DirectoryError, db.ErrLocked or another descriptive error. The
// directory is then unchanged.
func Recover(ctx context.Context, cfg Config) (_ *Report, err error) {
	cfg.Clock = cmp.Or[base.Clock](cfg.Clock, base.SystemClock{})
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Network = cmp.Or[multiraft.Network](cfg.Network, multiraft.TCP{})
	switch ok, err := db.Exists(cfg.FS, cfg.Dir); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &engine.DirectoryError{Dir: cfg.Dir, Rule: "directory does not exist: specify the data directory of the surviving node"}
	case err != nil:
		return nil, err
	case !ok:
		return nil, &engine.DirectoryError{Dir: cfg.Dir, Rule: "directory contains no log"}
	}
	cfg.FS = cmp.Or(cfg.FS, db.Disk())
	lock, err := db.LockDir(cfg.FS, cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", cfg.Dir, err)
	}
	cfg.FS, err = db.Unseal(cfg.FS, cfg.Dir, cfg.Keys)
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	cfg.RaftFS = cmp.Or(cfg.RaftFS, multiraft.NewFS(cfg.FS))
	// Without Options.Salvage, because a dry run must change nothing. A node salvages its files when it starts, even
	// without a quorum.
	s, err := store.Open(db.Options{Dir: cfg.Dir, FS: cfg.FS, Lock: lock, Clock: cfg.Clock, Logger: cfg.Logger})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	r := &recovery{cfg: cfg, store: s, machine: raftmeta.NewMachine()}
	if err := r.loadState(); err != nil {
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

// recovery is the state of one Recover call.
type recovery struct {
	cfg     Config
	store   *store.Store
	id      identity.Identity
	machine *raftmeta.Machine
	lost    []base.NodeID
	last    map[base.ShardID]bool // shards to recover if the metadata has its quorum
	found   Report
	// kept holds the most up-to-date surviving replica of each shard.
	kept map[base.ShardID]keptReplica
}

type keptReplica struct {
	node base.NodeID
	RemainingShard
}

func (r *recovery) refuse(format string, args ...any) error {
	return &engine.DirectoryError{Dir: r.cfg.Dir, Rule: fmt.Sprintf(format, args...)}
}

// NodeList formats node ids: "node 2", "nodes 2, 3 and 4".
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

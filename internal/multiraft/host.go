package multiraft

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/leatlog/leat/internal/base"
)

func (n *Node) openHost(fs *raftFS) (*dragonboat.NodeHost, error) {
	n.logs = newLogDB(n.cfg.Store, n.fault, fs.from+string(os.PathSeparator))
	n.logs.pacer = n.pacer
	hc := config.NodeHostConfig{
		NodeHostDir:       n.cfg.Dir,
		RTTMillisecond:    uint64(n.cfg.Tick / time.Millisecond),
		RaftAddress:       n.cfg.Transport.Addr(),
		RaftEventListener: listener{n},
		// Messages beyond these limits are dropped and resent.
		MaxSendQueueSize:    uint64(scaleQueue(n.cfg.Store, 64<<20)),
		MaxReceiveQueueSize: uint64(scaleQueue(n.cfg.Store, 64<<20)),
		Expert: config.ExpertConfig{
			LogDBFactory: logDBFactory{n.logs},
			TransportFactory: transportFactory{
				t: n.cfg.Transport, check: n.checkMessage, excludes: n.excludes, store: n.cfg.Store, outgoing: n.outgoing,
				hasPartitions: n.hasPartitions, runs: n.runs, followers: n.followers, pacer: n.pacer, logs: n.logs,
			},
			Engine: config.EngineConfig{ExecShards: uint64(n.cfg.StepWorkers), CommitShards: 1, ApplyShards: 4, SnapshotShards: 4, CloseShards: 2},
			LogDB:  config.GetTinyMemLogDBConfig(),
			FS:     fs,
		},
	}
	host, err := newHost(hc)
	if err != nil && (strings.Contains(err.Error(), "hostname changed") || strings.Contains(err.Error(), "hard setting changed")) {
		// Only the Raft address matters, and it is unchanged; our log does not depend on which
		// worker steps a shard. dragonboat recreates the file.
		if err := fs.Remove(fs.PathJoin(n.cfg.Dir, flagFile)); err != nil {
			return nil, fmt.Errorf("replication: %w", err)
		}
		host, err = newHost(hc)
	}
	if err != nil {
		return nil, fmt.Errorf("replication: open %s: %w", n.cfg.Dir, err)
	}
	return host, nil
}

// flagFile is where dragonboat records the directory's owner, and idFile holds its randomly
// generated id. pendingFile marks a snapshot that may not be recorded in the log yet. removedFile marks the
// directory of a removed replica.
const (
	flagFile    = "dragonboat.ds"
	idFile      = "NODEHOST.ID"
	pendingFile = "dragonboat.snapshot.message"
	removedFile = "DELETED.dragonboat"
)

// errHostCorrupt stands in for an error that NewNodeHost swallows. NewNodeHost recovers from
// panics, for example on an unreadable file, and returns nil, nil if the panic value is not an
// error.
var errHostCorrupt = errors.New("dragonboat's files, such as " + flagFile + ", are corrupt")

// newHost opens a NodeHost.
func newHost(c config.NodeHostConfig) (host *dragonboat.NodeHost, err error) {
	err = catchPanic(func() error {
		var err error
		host, err = dragonboat.NewNodeHost(c)
		return err
	})
	if host == nil && err == nil {
		err = errHostCorrupt
	}
	return host, err
}

// catchPanic calls f and converts a dragonboat panic into an error.
func catchPanic(f func() error) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case error:
			err = r
		default:
			err = fmt.Errorf("%v", r)
		}
	}()
	return f()
}

// hostError translates dragonboat's errors into this package's.
func hostError(err error, shard base.ShardID) error {
	switch {
	case errors.Is(err, dragonboat.ErrSystemBusy):
		return fmt.Errorf("shard %d: %w", shard, ErrBusy)
	case errors.Is(err, dragonboat.ErrShardNotFound), errors.Is(err, dragonboat.ErrShardClosed):
		return fmt.Errorf("shard %d: %w", shard, ErrShardStopped)
	case errors.Is(err, dragonboat.ErrShardNotReady), errors.Is(err, dragonboat.ErrShardNotInitialized):
		return &NotLeaderError{Shard: shard}
	case errors.Is(err, dragonboat.ErrClosed):
		return ErrClosed
	case errors.Is(err, dragonboat.ErrTimeout):
		return fmt.Errorf("shard %d: %w", shard, ErrTimeout)
	case errors.Is(err, dragonboat.ErrRejected):
		return fmt.Errorf("shard %d: %w", shard, ErrRejected)
	case errors.Is(err, dragonboat.ErrAborted), errors.Is(err, dragonboat.ErrCanceled):
		return fmt.Errorf("shard %d: %w", shard, ErrDropped)
	}
	return err
}

// listener receives dragonboat's events.
type listener struct{ n *Node }

var _ raftio.IRaftEventListener = listener{}

func (l listener) LeaderUpdated(i raftio.LeaderInfo) {
	l.n.mu.Lock()
	if l.n.replicas[base.ShardID(i.ShardID)] == base.ReplicaID(i.ReplicaID) {
		l.n.notifiedLeaders[base.ShardID(i.ShardID)] = i
	}
	if changed := l.n.leaderChanges[base.ShardID(i.ShardID)]; changed != nil {
		close(changed)
		delete(l.n.leaderChanges, base.ShardID(i.ShardID))
	}
	l.n.mu.Unlock()
	l.n.followers.termChanged(i.ShardID, i.Term)
	if f := l.n.cfg.OnLeaderChange; f != nil {
		f(base.ShardID(i.ShardID), base.ReplicaID(i.LeaderID), i.Term)
	}
}

// nextLeaderChange returns a channel that is closed when the local replica of a shard gets another leader or term.
func (n *Node) nextLeaderChange(id base.ShardID) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leaderChanges[id] == nil {
		n.leaderChanges[id] = make(chan struct{})
	}
	return n.leaderChanges[id]
}

package replication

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
	hc := config.NodeHostConfig{
		NodeHostDir:       n.cfg.Dir,
		RTTMillisecond:    uint64(n.cfg.Tick / time.Millisecond),
		RaftAddress:       n.cfg.Transport.Addr(),
		RaftEventListener: listener{n},
		// What is over these is dropped and sent again.
		MaxSendQueueSize:    64 << 20,
		MaxReceiveQueueSize: 64 << 20,
		Expert: config.ExpertConfig{
			LogDBFactory:     logDBFactory{n.logs},
			TransportFactory: transportFactory{t: n.cfg.Transport, check: n.checkMessage, excludes: n.excludes, store: n.cfg.Store, outgoing: n.outgoing, hasPartitions: n.hasPartitions},
			Engine:           config.EngineConfig{ExecShards: uint64(n.cfg.StepWorkers), CommitShards: 1, ApplyShards: 4, SnapshotShards: 4, CloseShards: 2},
			LogDB:            config.GetTinyMemLogDBConfig(),
			FS:               fs,
		},
	}
	host, err := newHost(hc)
	if err != nil && (strings.Contains(err.Error(), "hostname changed") || strings.Contains(err.Error(), "hard setting changed")) {
		// The address was the same, which is what matters, and our log does not depend on
		// who steps a shard; dragonboat writes the file anew.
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

// flagFile is where dragonboat keeps whose directory it is, and idFile a name that it draws for itself.
const (
	flagFile = "dragonboat.ds"
	idFile   = "NODEHOST.ID"
)

// errHostDamaged is for what NewNodeHost swallows: it recovers from panics, as over a file
// that it does not understand, and returns nothing and no error when they are no errors.
var errHostDamaged = errors.New("dragonboat cannot use its files, such as " + flagFile + ": they are damaged")

// newHost opens a NodeHost.
func newHost(c config.NodeHostConfig) (host *dragonboat.NodeHost, err error) {
	err = caught(func() error {
		var err error
		host, err = dragonboat.NewNodeHost(c)
		return err
	})
	if host == nil && err == nil {
		err = errHostDamaged
	}
	return host, err
}

// caught returns an error that dragonboat panics with as an error.
func caught(f func() error) (err error) {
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

// hostError gives dragonboat's errors this package's names.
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

// listener gets dragonboat's events.
type listener struct{ n *Node }

var _ raftio.IRaftEventListener = listener{}

func (l listener) LeaderUpdated(i raftio.LeaderInfo) {
	l.n.mu.Lock()
	if l.n.replicas[base.ShardID(i.ShardID)] == base.ReplicaID(i.ReplicaID) {
		l.n.told[base.ShardID(i.ShardID)] = i
	}
	l.n.mu.Unlock()
	if f := l.n.cfg.OnLeaderChange; f != nil {
		f(base.ShardID(i.ShardID), base.ReplicaID(i.LeaderID), i.Term)
	}
}

package multiraft

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/inuse"
)

// Node runs the replicas of one cluster node. It is safe for concurrent use.
type Node struct {
	cfg   Config
	fault *fault
	logs  *logDB
	host  *dragonboat.NodeHost
	// opened is a time before the first tick of host.
	opened time.Time
	// outgoing holds the shard snapshots that are waiting to be sent.
	outgoing *outgoing
	files    *openfiles.Waiter
	inUse    *inuse.Layer

	followers *followers
	pacer     *pacer

	// excluded lists the nodes removed from the cluster, sorted; see Exclude.
	excluded atomic.Pointer[[]base.NodeID]

	done chan struct{} // closed by Close; stops watchFault
	wg   sync.WaitGroup

	counters counters
	commands bufpool.Objects[[]byte] // buffers for encoding commands
	calls    sync.WaitGroup          // calls that are using host
	mu       sync.Mutex
	// shards holds the started shards, including those that have stopped by themselves.
	shards map[base.ShardID]*Shard
	// replicas holds the replicas that dragonboat may be running: those in shards and those that
	// are starting.
	replicas map[base.ShardID]base.ReplicaID
	// notifiedLeaders holds the last OnLeaderChange event of each running shard. dragonboat
	// announces a leader slightly before GetLeaderID returns it.
	notifiedLeaders map[base.ShardID]raftio.LeaderInfo
	// leaderChanges holds the results of nextLeaderChange. LeaderUpdated closes and removes them.
	leaderChanges map[base.ShardID]chan struct{}
	closing       bool
	closed        chan struct{} // closed when Close has finished
}

// Open opens a Node. It starts no shards, not even after a restart; start each with StartData or
// StartMeta. Open fails if the directory was created with a different Raft address.
func Open(ctx context.Context, c Config) (*Node, error) {
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if cryptfs.Raw(c.FS.fs) == db.Disk() {
		dir, err := filepath.Abs(c.Dir)
		if err != nil {
			return nil, fmt.Errorf("replication: %w", err)
		}
		c.Dir = dir
	} else {
		c.Dir = "/" + strings.TrimPrefix(c.Dir, "/")
	}
	n := &Node{
		cfg:             c,
		opened:          time.Now(),
		fault:           newFault(c.Transport.seal),
		outgoing:        newOutgoing(c.Transport.cfg.Clock),
		done:            make(chan struct{}),
		shards:          make(map[base.ShardID]*Shard),
		replicas:        make(map[base.ShardID]base.ReplicaID),
		notifiedLeaders: make(map[base.ShardID]raftio.LeaderInfo),
		leaderChanges:   make(map[base.ShardID]chan struct{}),
		closed:          make(chan struct{}),
	}
	early := &express{node: n, queues: make(map[string]chan pb.Message)}
	n.followers, n.pacer = newFollowers(n), newPacer(&c, early.send)
	n.files = c.Store.Files().Child(c.Logger)
	n.inUse = inuse.New(c.FS.fs, inuse.Options{Disposable: isSnapshotDir, Wait: openfiles.MaxWait, Logger: c.Logger})
	fs, err := newRaftFS(reserveFS{storeFS{diskfs.RetryFS{FS: n.inUse.IfNeeded(), Files: n.files}}, c.Store}, c.Dir, n.fault)
	if err != nil {
		return nil, fmt.Errorf("replication: %w", err)
	}
	if err := diskfs.MakeDir(c.FS.fs, c.Dir); err != nil {
		return nil, fmt.Errorf("replication: %w", err)
	}
	raftLoggers.add(c.Logger)
	n.host, err = n.openHost(fs)
	if err != nil {
		n.inUse.Stop()
		raftLoggers.remove(c.Logger)
		return nil, err
	}
	fs.running.Store(true)
	n.files.Start(0)
	n.wg.Go(func() { n.watchFiles(fs) })
	n.wg.Go(func() { n.pacer.run(n.done) })
	n.wg.Add(1)
	go n.watchFault()
	return n, nil
}

// ErrLogLost is the cause of a node's failure if all or the end of a replica's log is missing, for
// example after the disk was replaced or restored from a copy.
var ErrLogLost = errors.New("end of the replica's log is lost; remove the replica and add another with a new id")

// checkMessage fails the node if a leader's heartbeat shows that a local replica acknowledged
// entries that it no longer has. dragonboat would panic, and the replica must not vote, because it
// has forgotten its votes and acknowledgements.
func (n *Node) checkMessage(m *pb.Message) error {
	if m.Type != pb.Heartbeat || m.Commit == 0 {
		return nil
	}
	// A heartbeat's commit index never exceeds what the replica has acknowledged.
	_, last, err := n.cfg.Store.LogBounds(base.ShardID(m.ShardID), base.ReplicaID(m.To))
	if err != nil || uint64(last) >= m.Commit {
		return nil // a read error surfaces where the log is needed
	}
	if _, index, ok, err := n.cfg.Store.LogSnapshot(base.ShardID(m.ShardID), base.ReplicaID(m.To)); err != nil || ok && uint64(index) >= m.Commit {
		return nil
	}
	n.mu.Lock()
	running := n.replicas[base.ShardID(m.ShardID)] == base.ReplicaID(m.To)
	n.mu.Unlock()
	if !running {
		return nil // no replica will receive the message
	}
	n.fault.fail(fmt.Errorf("shard %d, replica %d: %w: log ends at %d, but %d was acknowledged", m.ShardID, m.To, ErrLogLost, last, m.Commit))
	return n.fault.err()
}

// Addr returns the Raft address.
func (n *Node) Addr() string { return n.cfg.Transport.Addr() }

// Err returns the cause of the node's failure, or nil. The error matches storetype.ErrFailed.
func (n *Node) Err() error { return n.fault.err() }

// Fail stops the node permanently, as a disk failure would. Later calls return an error that wraps
// cause.
func (n *Node) Fail(cause error) { n.fault.fail(cause) }

// Transfers returns the node's Raft snapshot transfers; see Transport.Transfers.
func (n *Node) Transfers() []Transfer { return n.cfg.Transport.Transfers() }

func (n *Node) watchFault() {
	defer n.wg.Done()
	select {
	case <-n.fault.failed:
	case <-n.cfg.Store.Failed(): // an idle leader writes nothing, and would keep its shard
		n.fault.fail(n.cfg.Store.Failure())
	case <-n.done:
		return
	}
	err := n.fault.err()
	n.cfg.Logger.Error("node failed; replication stopped", "err", err)
	if n.cfg.OnFail != nil {
		n.cfg.OnFail(err)
	}
}

// Close stops all shards and waits for their goroutines. Calls that are waiting for a result return
// ErrClosed. Close is idempotent, and every call blocks until the Node is closed.
func (n *Node) Close() error {
	n.mu.Lock()
	first := !n.closing
	n.closing = true
	n.mu.Unlock()
	if !first {
		<-n.closed
		return nil
	}
	close(n.done)
	n.followers.cancel()
	n.files.Hurry()
	n.inUse.Stop()
	n.mu.Lock()
	var stop []*Shard
	for _, s := range n.shards {
		stop = append(stop, s)
	}
	n.mu.Unlock()
	for _, s := range stop {
		// The caller may have stopped the replica already.
		if err := n.host.StopReplica(uint64(s.id), uint64(s.replica)); err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) {
			n.cfg.Logger.Warn("stopping a replica failed", "shard", s.id, "replica", s.replica, "err", err)
		}
	}
	n.fault.release()
	n.calls.Wait()
	n.host.Close()
	n.outgoing.close()
	raftLoggers.remove(n.cfg.Logger)
	n.wg.Wait()
	close(n.closed)
	return nil
}

// enter and leave must bracket every use of the NodeHost, which must not be used after it is
// closed.
func (n *Node) enter() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closing {
		return ErrClosed
	}
	if err := n.fault.err(); err != nil {
		return err
	}
	n.calls.Add(1)
	return nil
}

func (n *Node) leave() { n.calls.Done() }

// pauseMax is the duration of pause, unless a tick is shorter.
const pauseMax = 25 * time.Millisecond

// pause sleeps between two attempts of a polling loop.
func (n *Node) pause(ctx context.Context) error {
	t := time.NewTimer(min(n.cfg.Tick, pauseMax))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-n.done:
		return ErrClosed
	case <-n.fault.failed:
		return n.fault.err()
	}
}

// withTimeout limits ctx to ProposeTimeout, because dragonboat requires a deadline.
func (n *Node) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, n.proposeTimeout())
}

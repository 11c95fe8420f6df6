package replication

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
	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/openfiles"
)

// Node runs the replicas of a node of a cluster. Its methods may be called
// concurrently.
type Node struct {
	cfg   Config
	fault *fault
	logs  *logDB
	host  *dragonboat.NodeHost
	// outgoing are the shards that are sent to others.
	outgoing *outgoing
	files    *openfiles.Waiter

	// excluded are the nodes that were removed from the cluster, sorted; see Exclude.
	excluded atomic.Pointer[[]base.NodeID]

	done chan struct{} // closed by Close, for watchFault
	wg   sync.WaitGroup

	counters counters
	commands sync.Pool      // *[]byte, to encode commands in
	calls    sync.WaitGroup // those that use host
	mu       sync.Mutex
	// shards is what runs here, or has been stopped and not started again.
	shards map[base.ShardID]*Shard
	// replicas is what dragonboat may run here: those of shards, and those that are just
	// being started.
	replicas map[base.ShardID]base.ReplicaID
	// told is what OnLeaderChange was told last of the shards that run here. dragonboat
	// tells of a leader a moment before it answers so when it is asked.
	told    map[base.ShardID]raftio.LeaderInfo
	closing bool
	closed  chan struct{} // closed when Close is through
}

func osFS() *FS { return &FS{vfs.Default} }

// Open starts a Node. Its shards are started one by one with StartData and
// StartMeta, also after a restart. The directory must be of the same node: one
// with another Raft address is an error.
func Open(ctx context.Context, c Config) (*Node, error) {
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if c.FS.fs == vfs.Default {
		dir, err := filepath.Abs(c.Dir)
		if err != nil {
			return nil, fmt.Errorf("replication: %w", err)
		}
		c.Dir = dir
	} else {
		c.Dir = "/" + strings.TrimPrefix(c.Dir, "/")
	}
	n := &Node{
		cfg:      c,
		fault:    newFault(c.Transport.seal),
		outgoing: newOutgoing(c.Transport.cfg.Clock),
		done:     make(chan struct{}),
		shards:   make(map[base.ShardID]*Shard),
		replicas: make(map[base.ShardID]base.ReplicaID),
		told:     make(map[base.ShardID]raftio.LeaderInfo),
		closed:   make(chan struct{}),
	}
	n.commands.New = func() any { return new([]byte) }
	n.files = openfiles.NewWaiter(c.Logger)
	fs, err := newRaftFS(reserveFS{patientFS{c.FS.fs, n.files}, c.Store}, c.Dir, n.fault)
	if err != nil {
		return nil, fmt.Errorf("replication: %w", err)
	}
	if err := mkdirSynced(c.FS.fs, c.Dir); err != nil {
		return nil, fmt.Errorf("replication: %w", err)
	}
	raftLoggers.add(c.Logger)
	if n.host, err = n.openHost(fs); err != nil {
		raftLoggers.remove(c.Logger)
		return nil, err
	}
	n.files.Start(0)
	n.wg.Add(1)
	go n.watchFault()
	return n, nil
}

// ErrLogLost is in the failure of a node that runs a replica whose log, or the end
// of it, is gone, as after its disk was replaced or restored from a copy.
var ErrLogLost = errors.New("the end of the replica's log is lost; remove the replica and add another under a new id")

// checkMessage fails the node when a leader says that a replica here has had what
// it does not have. dragonboat would panic; and such a replica must not vote, for
// it has forgotten what it voted for and what it took.
func (n *Node) checkMessage(m *pb.Message) error {
	if m.Type != pb.Heartbeat || m.Commit == 0 {
		return nil
	}
	// A heartbeat commits what the replica has confirmed, at most.
	_, last, err := n.cfg.Store.LogBounds(base.ShardID(m.ShardID), base.ReplicaID(m.To))
	if err != nil || uint64(last) >= m.Commit {
		return nil // what cannot be read is noticed by whoever needs it
	}
	if _, index, ok, err := n.cfg.Store.LogSnapshot(base.ShardID(m.ShardID), base.ReplicaID(m.To)); err != nil || ok && uint64(index) >= m.Commit {
		return nil
	}
	n.mu.Lock()
	running := n.replicas[base.ShardID(m.ShardID)] == base.ReplicaID(m.To)
	n.mu.Unlock()
	if !running {
		return nil // nobody takes it
	}
	n.fault.fail(fmt.Errorf("shard %d, replica %d: %w: it has entries up to %d, and had confirmed %d", m.ShardID, m.To, ErrLogLost, last, m.Commit))
	return n.fault.err()
}

// Addr returns the Raft address.
func (n *Node) Addr() string { return n.cfg.Transport.Addr() }

// Err returns why the node has failed, nil if it has not. It matches
// store.ErrFailed.
func (n *Node) Err() error { return n.fault.err() }

// Fail ends all that the node does, as a disk that fails does, and for good: what it is asked for gets an
// error that has the cause.
func (n *Node) Fail(cause error) { n.fault.fail(cause) }

// Transfers returns the Raft snapshots that are on their way; see
// Transport.Transfers.
func (n *Node) Transfers() []Transfer { return n.cfg.Transport.Transfers() }

func (n *Node) watchFault() {
	defer n.wg.Done()
	select {
	case <-n.fault.failed:
	case <-n.done:
		return
	}
	err := n.fault.err()
	n.cfg.Logger.Error("the node has failed and replicates nothing any more", "err", err)
	if n.cfg.OnFail != nil {
		n.cfg.OnFail(err)
	}
}

// Close stops all shards and waits for their goroutines; what waits for a result
// gets ErrClosed. It is idempotent, and returns once the Node is closed.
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
	n.files.Hurry()
	n.mu.Lock()
	var stop []*Shard
	for _, s := range n.shards {
		stop = append(stop, s)
	}
	n.mu.Unlock()
	for _, s := range stop {
		// What the caller may have done already.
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

// enter is called before the NodeHost is used, and leave after: it does not
// forgive being used once it is closed.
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

// pauseMax is how long pause waits, unless a tick is shorter.
const pauseMax = 25 * time.Millisecond

// pause waits between two tries of what has no event to wait for.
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

// bound returns a context with a deadline, as dragonboat needs one.
func (n *Node) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, n.cfg.ProposeTimeout)
}

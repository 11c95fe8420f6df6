package multiraft

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/ratelimit"
	"github.com/leatlog/leat/internal/base/statelog"
)

// timeouts holds a Transport's timeouts, which tests shorten.
type timeouts struct {
	// dial limits connecting plus the TLS and protocol handshakes, on both sides.
	dial time.Duration
	// idle is the idle timeout of an accepted connection. The dialer closes its end sooner.
	idle time.Duration
	// frame is how long a frame may make no progress.
	frame time.Duration
}

// acceptPause is the backoff after a failed accept, for example when the process is out of file
// descriptors.
const acceptPause = 50 * time.Millisecond

// Transport carries Raft messages, Raft snapshots and calls between a node and its peers over a
// single port. Calls work even before a Node is opened. It is safe for concurrent use.
type Transport struct {
	cfg       TransportConfig
	timeouts  timeouts
	logger    *slog.Logger
	stateLog  *statelog.Log // unreachable peers, by address
	clusterID atomic.Pointer[string]
	addr      atomic.Pointer[string] // RaftAddr, once known
	sealed    atomic.Bool
	raft      atomic.Pointer[raftTransport] // nil while there is no Node
	limiter   *ratelimit.Limiter            // for outgoing Raft snapshots
	incoming  *ratelimit.Limiter            // for incoming Raft snapshots
	transfers transfers
	calls     chan struct{} // semaphore for in-flight calls

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // the accept loop and one goroutine per connection

	mu          sync.Mutex
	listener    net.Listener
	conns       map[*conn]struct{} // both accepted and dialed
	accepted    int
	handshaking int                      // accepted connections still in their handshake
	idleDials   map[callPeer][]*callDial // dials and connections left by finished calls
	closed      bool
}

// NewTransport returns a Transport that is not listening yet.
func NewTransport(c TransportConfig) (*Transport, error) {
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	t := &Transport{
		cfg:       c,
		timeouts:  timeouts{dial: 5 * time.Second, idle: 5 * time.Minute, frame: 10 * time.Second},
		logger:    c.Logger,
		stateLog:  statelog.New(c.Logger, c.Clock),
		limiter:   newLimiter(c.Clock, c.SnapshotBytesPerSecond),
		incoming:  newLimiter(c.Clock, 0),
		transfers: transfers{clock: c.Clock},
		calls:     make(chan struct{}, maxCalls),
		conns:     make(map[*conn]struct{}),
		idleDials: make(map[callPeer][]*callDial),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.clusterID.Store(&c.ClusterID)
	t.addr.Store(&c.RaftAddr)
	return t, nil
}

// Listen starts accepting connections. It may be called only once. If the address is in use, the
// error names it.
func (t *Transport) Listen() error {
	if t.cfg.TLS != nil { // report an unusable configuration early
		if _, err := serverTLS(t.cfg.TLS); err != nil {
			return fmt.Errorf("replication: %w", err)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return ErrClosed
	}
	if t.listener != nil {
		return fmt.Errorf("replication: already listening on %s", t.listener.Addr())
	}
	l, err := t.cfg.Network.Listen(t.cfg.ListenAddr)
	if err != nil {
		return fmt.Errorf("replication: listen on %s: %w", t.cfg.ListenAddr, err)
	}
	if t.cfg.RaftAddr == "" {
		addr := l.Addr().String()
		t.addr.Store(&addr)
	}
	t.listener = l
	t.wg.Add(1)
	go t.accept(l)
	return nil
}

// Addr returns the address at which peers reach this node. If none was configured, it is empty
// until Listen is called.
func (t *Transport) Addr() string { return *t.addr.Load() }

// SetName replaces the result of Addr, by which Raft identifies this node, with a host:port that the
// peers' TransportConfig.Resolve maps to the node's address. It must be called before a Node is opened.
func (t *Transport) SetName(name string) { t.addr.Store(&name) }

// Reconnect closes the Raft connections that this node has dialed to a peer, which has restarted or
// moved. The next message opens a new one.
func (t *Transport) Reconnect(node base.NodeID) {
	t.closeConns(func(c *conn) bool {
		return !c.accepted && (c.purpose == purposeMessages || c.purpose == purposeSnapshot) && c.peer.Node == node
	})
}

// NodeID returns the configured node id.
func (t *Transport) NodeID() base.NodeID { return t.cfg.NodeID }

// ClusterID returns the cluster id, or "" if it is not known yet.
func (t *Transport) ClusterID() string { return *t.clusterID.Load() }

// SetClusterID sets the cluster id. Once set, the id cannot be changed.
func (t *Transport) SetClusterID(id string) error {
	if id == "" || len(id) > maxClusterIDBytes {
		return &TooLargeError{What: "ClusterID", Size: len(id), Limit: maxClusterIDBytes}
	}
	none := t.clusterID.Load()
	if *none == id {
		return nil
	}
	if *none != "" || !t.clusterID.CompareAndSwap(none, &id) {
		return fmt.Errorf("replication: node %d belongs to cluster %q, not to %q", t.cfg.NodeID, t.ClusterID(), id)
	}
	return nil
}

// Transfers returns this node's running Raft snapshot transfers, in both directions, and the last
// 64 finished ones, oldest first.
func (t *Transport) Transfers() []Transfer { return t.transfers.snapshot() }

// TransferredBytes returns the Raft snapshot bytes sent and received since the Transport was
// created, including failed transfers.
func (t *Transport) TransferredBytes() (sent, received int64) { return t.transfers.bytes() }

func (t *Transport) self() Peer {
	return Peer{Node: t.cfg.NodeID, ClusterID: t.ClusterID(), Addr: t.Addr()}
}

// Close closes the listener and all connections, cancels the contexts of running CallHandlers, and
// waits for all goroutines and handlers to return. It is idempotent.
func (t *Transport) Close() error {
	t.mu.Lock()
	first := !t.closed
	t.closed = true
	l := t.listener
	t.mu.Unlock()
	t.cancel()
	var err error
	if first && l != nil {
		if err = l.Close(); errors.Is(err, net.ErrClosed) {
			err = nil
		}
	}
	t.closeConns(func(*conn) bool { return true })
	t.wg.Wait()
	return err
}

// seal stops all Raft traffic to and from the node; calls continue. It is for a node that can no
// longer persist anything and must not appear to.
func (t *Transport) seal() {
	t.sealed.Store(true)
	t.closeConns(func(c *conn) bool { return c.purpose != purposeCalls })
}

func (t *Transport) closeConns(which func(*conn) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c := range t.conns {
		if which(c) {
			c.raw.Close()
		}
	}
}

func (t *Transport) accept(l net.Listener) {
	defer t.wg.Done()
	failing := false
	for {
		raw, err := l.Accept()
		if err != nil {
			if t.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			if !failing {
				t.logger.Warn("accepting peer connections failed; retrying", "addr", t.Addr(), "err", err)
			}
			failing = true
			timer := t.cfg.Clock.NewTimer(acceptPause)
			select {
			case <-timer.C():
			case <-t.ctx.Done():
				timer.Stop()
				return
			}
			continue
		}
		if failing {
			t.logger.Info("accepting peer connections resumed", "addr", t.Addr())
			failing = false
		}
		c := &conn{t: t, raw: raw, accepted: true}
		if !t.track(c) {
			raw.Close()
			continue
		}
		go func() {
			defer t.untrack(c)
			if err := c.serve(); err != nil && !isExpectedClose(err) {
				host, _, _ := net.SplitHostPort(raw.RemoteAddr().String()) // "" if the network has no ports
				t.stateLog.Repeated(slog.LevelInfo, from{host, c.peer.Node}, err, "peer connection closed", "peer", c.peer.Node, "remote", host)
			}
		}()
	}
}

// from identifies the origin of a connection that closed with an error.
type from struct {
	host string
	node base.NodeID
}

// isExpectedClose reports whether err is a normal end of a connection or has already been logged.
func isExpectedClose(err error) bool {
	return errors.Is(err, errNoSpace) || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, ErrClosed)
}

// track registers a connection and its goroutine. It returns false if the Transport is closed or
// has too many connections.
func (t *Transport) track(c *conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	if c.accepted {
		if t.accepted == t.cfg.MaxConnections || t.handshaking >= t.cfg.MaxConnections/4 {
			return false
		}
		t.accepted++
		t.handshaking++
		c.handshaking = true
	}
	t.conns[c] = struct{}{}
	t.wg.Add(1)
	return true
}

func (t *Transport) untrack(c *conn) {
	c.raw.Close()
	t.mu.Lock()
	delete(t.conns, c)
	if c.accepted {
		t.accepted--
	}
	if c.handshaking {
		t.handshaking--
	}
	lost := c.purpose == purposeMessages && !t.closed
	t.mu.Unlock()
	if lost && t.cfg.OnLost != nil {
		t.cfg.OnLost(c.peer.Node)
	}
	t.wg.Done()
}

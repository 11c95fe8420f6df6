package replication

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
	"github.com/leatlog/leat/internal/statelog"
)

// timeouts are a Transport's; tests have shorter ones.
type timeouts struct {
	// dial bounds connecting and both handshakes, on either side.
	dial time.Duration
	// idle closes an accepted connection over which nothing came; the dialling
	// side gives its own up earlier.
	idle time.Duration
	// frame bounds how long a frame may take, with a second more for each MiB
	// of it.
	frame time.Duration
}

func (t *timeouts) of(bytes int64) time.Duration {
	return t.frame + time.Duration(bytes>>20)*time.Second
}

// acceptPause is the wait after a failed accept, as when the process has
// no file descriptors left.
const acceptPause = 50 * time.Millisecond

// Transport carries a node's Raft messages, Raft snapshots and calls to and from
// its peers, all over one port. It works before there is a Node, for calls.
// Its methods may be called concurrently.
type Transport struct {
	cfg       TransportConfig
	timeouts  timeouts
	logger    *slog.Logger
	troubles  *statelog.Log // by address: a peer that cannot be reached
	clusterID atomic.Pointer[string]
	addr      atomic.Pointer[string] // RaftAddr, once it is known
	sealed    atomic.Bool
	raft      atomic.Pointer[raftTransport] // nil while there is no Node
	limiter   *limiter                      // of the Raft snapshots that go out
	incoming  *limiter                      // and of those that come in
	transfers transfers
	calls     chan struct{} // holds a token for each call under way

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // the accept loop and a goroutine for each connection

	mu          sync.Mutex
	listener    net.Listener
	conns       map[*conn]struct{} // all, accepted and dialled
	accepted    int
	handshaking int                      // of the accepted
	left        map[callPeer][]*callDial // connections whose calls have ended
	closed      bool
}

// NewTransport returns a Transport that does not listen yet.
func NewTransport(c TransportConfig) (*Transport, error) {
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	t := &Transport{
		cfg:       c,
		timeouts:  timeouts{dial: 5 * time.Second, idle: 5 * time.Minute, frame: 10 * time.Second},
		logger:    c.Logger,
		troubles:  statelog.New(c.Logger, c.Clock),
		limiter:   newLimiter(c.Clock, c.SnapshotBytesPerSecond),
		incoming:  newLimiter(c.Clock, 0),
		transfers: transfers{clock: c.Clock},
		calls:     make(chan struct{}, maxCalls),
		conns:     make(map[*conn]struct{}),
		left:      make(map[callPeer][]*callDial),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.clusterID.Store(&c.ClusterID)
	t.addr.Store(&c.RaftAddr)
	return t, nil
}

// Listen starts to accept connections. It is called once; an address in use is
// an error that names it.
func (t *Transport) Listen() error {
	if t.cfg.TLS != nil { // a configuration that can never work is told here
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

// Addr returns the address under which the peers reach this node; empty before
// Listen if none was configured.
func (t *Transport) Addr() string { return *t.addr.Load() }

// NodeID returns the node id that was configured.
func (t *Transport) NodeID() base.NodeID { return t.cfg.NodeID }

// ClusterID returns the cluster id, empty while it is not known.
func (t *Transport) ClusterID() string { return *t.clusterID.Load() }

// SetClusterID tells the cluster id once it is known. It cannot be changed.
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

// Transfers returns the Raft snapshots that are on their way to and from this
// node, and the last 64 that ended, oldest first.
func (t *Transport) Transfers() []Transfer { return t.transfers.snapshot() }

// TransferredBytes returns how many bytes of Raft snapshots were sent and received since
// the Transport was made, also by transfers that failed.
func (t *Transport) TransferredBytes() (sent, received int64) { return t.transfers.bytes() }

func (t *Transport) self() Peer {
	return Peer{Node: t.cfg.NodeID, ClusterID: t.ClusterID(), Addr: t.Addr()}
}

// Close closes the listener and all connections and waits for what they run,
// also for CallHandlers, whose context ends. It is idempotent.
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

// seal cuts the node off: nothing more leaves or enters. It is for a node that
// can keep nothing any more, and must not seem to.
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
				t.logger.Warn("no connection of a peer can be accepted; it is tried again", "addr", t.Addr(), "err", err)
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
			t.logger.Info("connections of peers are accepted again", "addr", t.Addr())
			failing = false
		}
		c := &conn{t: t, raw: raw, accepted: true}
		if !t.track(c) {
			raw.Close()
			continue
		}
		go func() {
			defer t.untrack(c)
			if err := c.serve(); err != nil && !isEnd(err) {
				host, _, _ := net.SplitHostPort(raw.RemoteAddr().String()) // "" where there are no ports
				t.troubles.Repeated(slog.LevelInfo, from{host, c.peer.Node}, err, "a peer's connection ended", "peer", c.peer.Node, "remote", host)
			}
		}()
	}
}

// from is where a connection comes from that ended with an error.
type from struct {
	host string
	node base.NodeID
}

// isEnd tells the errors that end every connection some day, or have been told.
func isEnd(err error) bool {
	return errors.Is(err, errNoRoom) || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, ErrClosed)
}

// track adds a connection and a goroutine, unless there are too many.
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

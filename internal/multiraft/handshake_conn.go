package multiraft

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/leatlog/leat/internal/access/localuser"
	"github.com/leatlog/leat/internal/base"
)

// dial connects to a peer and performs the handshake. The connection is tracked; the caller must
// call untrack once.
func (t *Transport) dial(ctx context.Context, name string, p purpose) (*conn, error) {
	if t.sealed.Load() && p != purposeCalls {
		return nil, ErrClosed
	}
	addr := t.cfg.Resolve(name)
	if !isAddress(addr) {
		return nil, fmt.Errorf("replication: peer address %q is not host:port", addr)
	}
	if t.cfg.TLS == nil && !t.cfg.Insecure && !base.IsLoopback(addr) {
		return nil, fmt.Errorf("replication: %s: %w", addr, ErrInsecure)
	}
	ctx, cancel := context.WithTimeout(ctx, t.timeouts.dial)
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	raw, err := t.cfg.Network.Dial(ctx, addr)
	if err != nil {
		if t.ctx.Err() != nil {
			return nil, ErrClosed
		}
		return nil, err
	}
	c := &conn{t: t, raw: raw}
	if !t.track(c) {
		raw.Close()
		return nil, ErrClosed
	}
	// The reads and writes of the handshake take no context, so closing the connection is what interrupts them.
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	err = c.clientHandshake(ctx, addr, p)
	if !stop() && err == nil { // ctx just closed the connection
		err = ctx.Err()
	}
	if err == nil {
		c.peer.Addr = name
		err = t.finishHandshake(c, p)
	}
	// The node's address has changed during the handshake. Reconnect closes the connections to a node that has moved,
	// but may have run too early to find this one.
	if err == nil && t.cfg.Resolve(name) != addr {
		err = errors.New("the node has moved")
	}
	if err == nil && t.cfg.Verify != nil {
		err = t.cfg.Verify(name, c.peer.Node)
	}
	if err != nil {
		if t.ctx.Err() != nil {
			err = ErrClosed
		} else if ctx.Err() != nil {
			err = errors.Join(ctx.Err(), err)
		}
		t.untrack(c)
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	return c, nil
}

func (c *conn) clientHandshake(ctx context.Context, addr string, p purpose) error {
	err := c.secure(ctx, func() (*tls.Config, error) { return clientTLS(c.t.cfg.TLS, addr) }, tls.Client)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(c.c, preamble); err != nil {
		return err
	}
	h := newHello(p, c.t.self())
	began := time.Now()
	if err := c.send(frameHello, h.append(nil)); err != nil {
		return err
	}
	if err := readPreamble(c.r); err != nil {
		return err
	}
	body, err := readFrame(c.r, frameWelcome, maxHelloBytes)
	if err != nil {
		return err
	}
	c.roundTrip = time.Since(began)
	c.peer, c.version, err = decodeWelcome(body, addr)
	if refused, ok := errors.AsType[*RefusedError](err); ok && refused.Reason == RefusedCluster {
		c.t.reportOtherCluster(refused.ClusterID)
	}
	if err != nil {
		return err
	}
	// Another user may have taken the port of a node that is down, and would be sent its records.
	if err := c.checkUser(); err != nil {
		return err
	}
	if !c.t.sameCluster(p, c.t.ClusterID(), c.peer.ClusterID) {
		return fmt.Errorf("node %d belongs to cluster %q, but this node belongs to %q", c.peer.Node, c.peer.ClusterID, c.t.ClusterID())
	}
	return nil
}

// serverHandshake performs the accepting side of the handshake.
func (c *conn) serverHandshake() (hello, error) {
	ctx, cancel := context.WithTimeout(c.t.ctx, c.t.timeouts.dial)
	defer cancel()
	if err := c.raw.SetDeadline(time.Now().Add(c.t.timeouts.dial)); err != nil {
		return hello{}, err
	}
	if err := c.secure(ctx, func() (*tls.Config, error) { return serverTLS(c.t.cfg.TLS) }, tls.Server); err != nil {
		return hello{}, err
	}
	if err := readPreamble(c.r); err != nil {
		return hello{}, err
	}
	body, err := readFrame(c.r, frameHello, maxHelloBytes)
	if err != nil {
		return hello{}, err
	}
	h, err := decodeHello(body)
	if err != nil {
		return hello{}, err
	}
	c.peer, c.version = h.peer, supportedVersions.common(h.versions)
	var refused *RefusedError
	switch err := c.checkUser(); {
	case errors.Is(err, net.ErrClosed): // the peer has given up
		return hello{}, err
	case err != nil:
		refused = &RefusedError{Reason: RefusedUser, Detail: err.Error()}
	default:
		refused = c.t.admit(&h)
	}
	if _, err := io.WriteString(c.c, preamble); err != nil {
		return hello{}, err
	}
	if err := c.send(frameWelcome, appendWelcome(nil, c.version, refused, c.t.self())); err != nil {
		return hello{}, err
	}
	if refused != nil {
		return hello{}, fmt.Errorf("rejected node %d at %s: %s: %s", h.peer.Node, h.peer.Addr, refused.Reason, refused.Detail)
	}
	return h, nil
}

// errOtherUser is the rule of checkUser. The authentication of clients is no remedy, because a member's Raft connections have none.
var errOtherUser = errors.New("without TLS, a Raft port on loopback admits only root and the user who runs the node; run all nodes as one user, " +
	"use mTLS between them, or, if clients need no authentication, give every node --no-authentication (leat.WithKafkaNoAuthentication)")

// checkUser returns an error if only the loopback address protects this node, and another user is at the other end of c.
func (c *conn) checkUser() error {
	cfg := &c.t.cfg
	if cfg.TLS != nil || cfg.AnyUser || !base.IsLoopback(cfg.ListenAddr) {
		return nil
	}
	err := localuser.Stranger(c.raw)
	if err == nil || errors.Is(err, net.ErrClosed) { // a peer that has left is worth no warning
		return err
	}
	err = fmt.Errorf("%w: %w", err, errOtherUser)
	c.t.stateLog.Repeated(slog.LevelWarn, errOtherUser, err, "peer of another user refused")
	return err
}

// finishHandshake marks c's handshake as complete. It fails if the transport was sealed during the
// handshake, because seal selects connections by their purpose.
func (t *Transport) finishHandshake(c *conn, p purpose) error {
	// A connection to a node outlasts that node's join. A caller that has not joined may have a member's id by
	// mistake, and connects again once it has joined.
	if o, ok := t.cfg.Network.(observer); ok && (!c.accepted || c.peer.ClusterID != "") {
		c.observe = o.Observe(c.peer.Node)
		c.observe(1, 0) // the handshake
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.handshaking {
		c.handshaking = false
		t.handshaking--
	}
	c.purpose = p
	if p != purposeCalls && t.sealed.Load() {
		return ErrClosed
	}
	return nil
}

// admit returns the reason to reject a peer's hello, or nil to accept it.
func (t *Transport) admit(h *hello) *RefusedError {
	self := t.self()
	if f := t.cfg.OnMember; f != nil && h.peer.ClusterID != "" && h.peer.ClusterID != self.ClusterID {
		f(h.peer)
	}
	switch {
	case h.versions.oldest < supportedVersions.oldest:
		// Release 0.6.0 shares version 3 with its successor, but lacks some of its calls. Only its hello, which also
		// offers version 2, tells the two apart.
		if f := t.cfg.OnOld; f != nil {
			f(h.peer.Node)
		}
		return &RefusedError{Reason: RefusedVersion, Detail: fmt.Sprintf("node %d runs a release before %s", h.peer.Node, PreviousRelease)}
	case supportedVersions.common(h.versions) == 0:
		return &RefusedError{Reason: RefusedVersion,
			Detail: fmt.Sprintf("this node speaks versions %v of the nodes' protocol, not %v", supportedVersions, h.versions)}
	case h.raftTypes != raftio.TransportBinVersion:
		return &RefusedError{Reason: RefusedVersion,
			Detail: fmt.Sprintf("this node uses Raft message format version %d, not %d", raftio.TransportBinVersion, h.raftTypes)}
	case t.sealed.Load():
		return &RefusedError{Reason: RefusedFailed, Detail: "this node is out of service until it is restarted on a healthy disk"}
	case h.peer.Node == self.Node && h.peer.Addr != self.Addr:
		// Another node has been started with this node's id.
		return &RefusedError{Reason: RefusedNode,
			Detail: fmt.Sprintf("node id %d is in use by %s", self.Node, self.Addr)}
	case h.purpose != purposeCalls && self.ClusterID == "":
		// Calls are accepted this early, because nodes use them to form or join a cluster.
		return &RefusedError{Reason: RefusedNotReady, Detail: "this node has not joined a cluster yet"}
	case !t.sameCluster(h.purpose, h.peer.ClusterID, self.ClusterID):
		t.reportOtherCluster(h.peer.ClusterID)
		return &RefusedError{Reason: RefusedCluster,
			Detail: fmt.Sprintf("this node belongs to cluster %q, not to %q", self.ClusterID, h.peer.ClusterID)}
	case h.purpose != purposeCalls && t.raft.Load() == nil:
		if f := t.cfg.OnEarly; f != nil {
			f(h.peer)
		}
		return &RefusedError{Reason: RefusedNotReady, Detail: "replication is not running on this node"}
	}
	return nil
}

func (t *Transport) reportOtherCluster(clusterID string) {
	if f := t.cfg.OnOther; f != nil && clusterID != "" && clusterID != t.ClusterID() {
		f(clusterID)
	}
}

// sameCluster reports whether nodes with cluster ids a and b may connect. Calls are also allowed if
// either node has not joined a cluster yet.
func (t *Transport) sameCluster(p purpose, a, b string) bool {
	if p == purposeCalls && (a == "" || b == "") {
		return true
	}
	return a == b && a != ""
}

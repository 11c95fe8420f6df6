// Package inprocess connects Kafka clients to a Log in the same process, without sockets.
package inprocess

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat"
)

// Addr is the broker address of the in-process Log.
const Addr = "leat.internal:9092"

// dialTimeout bounds connecting to another node, so that a dead node does not delay the responses
// of the others.
const dialTimeout = time.Second

// Listener is a net.Listener for in-memory connections.
type Listener struct {
	log   *leat.Log
	sent  atomic.Int64
	conns chan net.Conn
	once  sync.Once
	ended chan struct{} // closed by Close
}

// NewListener returns a listener for log. The caller must run Serve.
func NewListener(log *leat.Log) *Listener {
	return &Listener{log: log, conns: make(chan net.Conn), ended: make(chan struct{})}
}

// Serve serves the Log on l. It blocks and returns as Log.ServeKafka does.
func (l *Listener) Serve(ctx context.Context, opts ...leat.KafkaOption) error {
	return l.log.ServeKafka(ctx, l, append([]leat.KafkaOption{leat.WithKafkaAdvertised(Addr)}, opts...)...)
}

// InProcess implements clientauth.InProcess.
func (*Listener) InProcess() {}

// Sent returns the bytes that the listener has sent to its clients.
func (l *Listener) Sent() int64 { return l.sent.Load() }

// Dial connects to the listener, or to a node of the Log's cluster.
func (l *Listener) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	if addr != Addr {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return l.log.DialNode(ctx, addr)
	}
	return l.connect(ctx, nil)
}

// DialFor is Dial for a logged-in user. The listener sees the browser's address as the remote
// address, because ACLs can be host-specific and authentication failures are counted by address.
func (l *Listener) DialFor(from net.Addr) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr != Addr {
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			return l.log.DialClient(ctx, addr)
		}
		return l.connect(ctx, from)
	}
}

// connect connects to the listener. If from is not nil, the listener sees it as the remote address.
func (l *Listener) connect(ctx context.Context, from net.Addr) (net.Conn, error) {
	ours, theirs := net.Pipe()
	if from != nil {
		theirs = &conn{theirs, from}
	}
	select {
	case l.conns <- theirs:
		return &countedConn{ours, &l.sent}, nil
	case <-l.ended:
		return nil, leat.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept waits for Dial.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ended:
		return nil, net.ErrClosed
	}
}

// Close makes Dial and Accept fail.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.ended) })
	return nil
}

// Addr returns a Unix address, which counts as local.
func (l *Listener) Addr() net.Addr { return &net.UnixAddr{Name: "in-process", Net: "unix"} }

// conn overrides the remote address of a connection.
type conn struct {
	net.Conn
	from net.Addr
}

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.from }

// countedConn counts the bytes read from a connection.
type countedConn struct {
	net.Conn
	got *atomic.Int64
}

// Read implements net.Conn.
func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.got.Add(int64(n))
	return n, err
}

package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/auth/access"
)

// conn is one connection. Its reader handles requests one after the other, each when those
// before it are answered, but for appends, of which several may be under way; answers are
// sent in order, by who has the first that is ready.
type conn struct {
	server *Server
	raw    net.Conn // what close closes
	net    net.Conn // raw, or TLS over it
	in     *reader
	client Client
	// confirmed and drained are as in base.Arrival, for the next request.
	confirmed, drained time.Time
	// identity is nil until the client has logged in.
	identity atomic.Pointer[access.Identity]
	serving  *api     // whose request the reader handles
	grounds  *grounds // see ground
	// account is by which stored keys it did; nil for none.
	account atomic.Pointer[account]
	login   login

	requests, answers share // of the server's memory
	frameBytesMax     int64 // of a frame that came whole

	ctx    context.Context
	cancel context.CancelFunc
	once   sync.Once

	sessions        []*fetchSession // guarded by Server.sessions.mu
	fetchedFromDisk int             // bytes that the last Fetch read from there

	use      quotaUse
	pipeline *pipeline
	wg       sync.WaitGroup // appends, and what writes their answers
}

func newConn(s *Server, nc net.Conn, host string) *conn {
	c := &conn{server: s, raw: nc, net: nc, client: Client{Host: host, Connected: time.Now()},
		pipeline: newPipeline(s.limits.InFlight), login: login{due: time.Now().Add(s.limits.RequestTimeout)}}
	c.client.conn, c.confirmed, c.drained = c, c.client.Connected, c.client.Connected
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	return c
}

// close makes the connection end; it does not wait. The first reason counts.
func (c *conn) close(why Reason) {
	c.once.Do(func() {
		c.server.meter.closed[why].Add(1)
		c.cancel()
		_ = c.raw.Close() // its reader and writer learn of it
	})
}

// run serves the connection until it ends.
func (c *conn) run() {
	if err := c.handshake(); err != nil {
		c.close(ClosedTLS)
		c.server.opts.Logger.Debug("kafka: TLS handshake failed", "client", c.client.Host, "err", err)
		return
	}
	c.in = newReader(c.net, &c.server.buffers)
	defer c.in.close()
	err := c.read()
	if err != nil {
		if !errors.Is(err, io.EOF) && c.ctx.Err() == nil {
			c.server.opts.Logger.Debug("kafka: connection closed", "client", c.client.Host, "client_id", c.client.ID, "err", err)
		}
		if !errors.Is(err, io.EOF) {
			c.close(c.reason(err))
		}
	}
	// A client that sent its last request, and said so, still gets its answers.
	c.wg.Wait()
	c.close(ClosedByClient)
	c.server.sessions.drop(c)
}

// errPanic is a handler's, errNoMemory a budget's, errIdle a client's that has sent
// nothing for long, and errLate that of a request which the backend does not answer.
var (
	errPanic    = errors.New("kafka: a request panicked")
	errNoMemory = errors.New("no memory within Limits.RequestTimeout (Limits.MemoryBytes, Limits.MemoryBytesPerAddr)")
	errIdle     = errors.New("no request came in time (Limits.IdleTimeout)")
	errLate     = errors.New("the request may be older than one that was answered")
)

// reason tells why reading ended.
func (c *conn) reason(err error) Reason {
	var timeout net.Error
	switch {
	case errors.Is(err, errMalformed):
		return ClosedMalformed
	case errors.Is(err, errPanic):
		return ClosedByOurFailure
	case c.server.ctx.Err() != nil:
		return ClosedListener
	case errors.Is(err, errNoMemory):
		return ClosedNoMemory
	case errors.Is(err, errIdle):
		return ClosedIdle
	case errors.Is(err, errNotLoggedIn), errors.Is(err, errLoginFailed), errors.Is(err, errSessionEnded):
		return ClosedLogin
	case errors.Is(err, errLate):
		return ClosedLate
	case errors.As(err, &timeout) && timeout.Timeout():
		return ClosedSlow
	}
	return ClosedNetwork
}

func (c *conn) handshake() error {
	if c.server.opts.TLS == nil {
		return nil
	}
	t := tls.Server(c.raw, c.server.opts.TLS)
	ctx, cancel := context.WithTimeout(c.ctx, c.server.limits.RequestTimeout)
	defer cancel()
	if err := t.HandshakeContext(ctx); err != nil {
		return err
	}
	c.net = t
	return nil
}

// tlsState is nil for plain TCP.
func (c *conn) tlsState() *tls.ConnectionState {
	t, ok := c.net.(*tls.Conn)
	if !ok {
		return nil
	}
	state := t.ConnectionState()
	return &state
}

// read handles requests until the connection ends or does what it must not.
func (c *conn) read() (err error) {
	defer func() {
		if r := recover(); r != nil {
			c.server.opts.Logger.Error("kafka: a request panicked", "client", c.client.Host, "panic", r, "stack", string(debug.Stack()))
			err = fmt.Errorf("%w: %v", errPanic, r)
		}
	}()
	wait := c.server.limits.RequestTimeout // the first request is due sooner
	for {
		f, err := c.readFrame(wait)
		if err != nil {
			c.requests.release(f.held)
			return err
		}
		if err := c.handle(f); err != nil {
			if c.login.ended != nil && !c.login.bare { // it was told why
				err = errors.Join(err, c.awaitHangUp())
			}
			return err
		}
		if err := c.rest(); err != nil {
			return err
		}
		wait = c.patience()
	}
}

// acquire waits for memory, for as long as a client may take for its part.
func (c *conn) acquire(b share, n int64) (int64, error) {
	n = min(n, b.addr.total)
	if b.try(n) {
		return n, nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.server.limits.RequestTimeout)
	defer cancel()
	got, err := b.acquire(ctx, n)
	if err != nil {
		return 0, fmt.Errorf("%w: %d bytes: %w", errNoMemory, n, err)
	}
	return got, nil
}

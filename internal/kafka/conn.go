package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"net"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/localuser"
)

// conn is a client connection. Its reader goroutine handles one request at a time, after all
// earlier responses have been written; only appends are pipelined. Responses are written in order
// by whichever goroutine finds the head of the queue ready.
type conn struct {
	server *Server
	raw    net.Conn // closed by close
	net    net.Conn // raw, or TLS over it
	in     *reader
	client Client
	// confirmed is as in base.Arrival, for the next request.
	confirmed time.Time
	drain     drain
	// identity is nil until the client has authenticated.
	identity atomic.Pointer[access.Identity]
	serving  *api        // API of the request that the reader is handling
	authz    *authzState // see currentAuthz
	// account is the stored credential that the client authenticated with, or nil.
	account atomic.Pointer[account]
	login   authState
	lookup  controllerLookup

	requests, responses budgetShare // shares of the server's memory budgets
	reserved            int64       // bytes of responses that the handler passes to respond
	records             lease       // has the records in the response that the handler returns to respond
	frameBytesMax       int64       // size of the largest complete frame so far, capped; see frameBytesFirst

	ctx    context.Context
	cancel context.CancelFunc
	once   sync.Once
	handed atomic.Bool // Options.Dial serves the connection, and closes it when the server stops

	sessions        []*fetchSession            // guarded by Server.sessions.mu
	shareSessions   map[*shareSession]struct{} // guarded by Server.shareSessions.mu
	fetchedFromDisk int                        // bytes that the last Fetch read from disk

	use      quotaUse
	firsts   firstBatches
	pipeline *pipeline
	wg       sync.WaitGroup // appends and the goroutines that write their responses
}

func newConn(s *Server, nc net.Conn, host string) *conn {
	c := &conn{server: s, raw: nc, net: nc, client: Client{Host: host, Connected: time.Now()},
		pipeline: newPipeline(s.limits.InFlight), login: authState{due: time.Now().Add(s.limits.RequestTimeout)}}
	c.client.conn, c.confirmed, c.drain = c, c.client.Connected, drain{current: c.client.Connected, next: c.client.Connected}
	c.records.from = &s.memory
	c.firsts.seed = maphash.MakeSeed()
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	return c
}

// close closes the connection without waiting. Only the first reason is recorded.
func (c *conn) close(why Reason) {
	c.once.Do(func() {
		c.server.meter.closed[why].Add(1)
		c.cancel()
		_ = c.raw.Close() // unblocks the reader and writer
	})
}

// run serves the connection until it ends.
func (c *conn) run() {
	if err := c.handshake(); err != nil {
		c.close(ClosedTLS)
		c.server.opts.Logger.Debug("kafka: TLS handshake failed", "client", c.client.Host, "err", err)
		return
	}
	c.in = newReader(c.net, c.server.buffers)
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
	// A client that half-closed the connection still receives its responses.
	c.wg.Wait()
	c.close(ClosedByClient)
	c.responses.release(c.reserved) // left by a handler that panicked
	c.server.sessions.drop(c)
	c.server.shareSessions.drop(c)
}

// Errors that close a connection: a handler panic, an exhausted memory budget, an idle client, and
// a late request that the backend dropped.
var (
	errPanic    = errors.New("kafka: request handler panicked")
	errNoMemory = errors.New("not enough memory (Limits.RequestTimeout, MemoryBytes and MemoryBytesPerAddr; --request-timeout, --max-memory-bytes)")
	errIdle     = errors.New("connection idle for too long (Limits.IdleTimeout, --idle-timeout)")
	errLate     = errors.New("late request: a newer request may already have been served")
)

// reason classifies the error that ended the read loop.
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
	case errors.Is(err, errIdle), errors.Is(err, errControllerKnown):
		return ClosedIdle
	case errors.Is(err, errNotAuthenticated), errors.Is(err, errAuthFailed), errors.Is(err, errSessionExpired), errors.Is(err, localuser.ErrRefused):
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

// tlsState returns the TLS state, or nil for plain TCP.
func (c *conn) tlsState() *tls.ConnectionState {
	t, ok := c.net.(*tls.Conn)
	if !ok {
		return nil
	}
	state := t.ConnectionState()
	return &state
}

// read handles requests until the connection closes or violates the protocol.
func (c *conn) read() (err error) {
	defer func() {
		if r := recover(); r != nil {
			c.server.opts.Logger.Error("kafka: request handler panicked", "client", c.client.Host, "panic", r, "stack", string(debug.Stack()))
			err = fmt.Errorf("%w: %v", errPanic, r)
		}
	}()
	wait := c.server.limits.RequestTimeout // the first request has a shorter timeout
	if err := c.checkUser(wait); err != nil {
		return err
	}
	for {
		f, err := c.readFrame(wait)
		if errors.Is(err, errIdle) && wait == c.server.limits.IdleTimeout && c.server.shareSessions.holdsLocks(c) {
			continue // the client is processing records
		}
		if err != nil {
			c.requests.release(f.held)
			return err
		}
		if err := c.handle(f); err != nil {
			if c.login.ended != nil && !c.login.bare { // the client received an error response
				err = errors.Join(err, c.awaitHangUp())
			}
			return err
		}
		if err := c.waitThrottle(); err != nil {
			return err
		}
		if err := c.awaitController(); err != nil {
			return err
		}
		wait = c.readTimeout()
	}
}

// checkUser returns an error if the local user at the other end may not use the listener.
func (c *conn) checkUser(wait time.Duration) error {
	s := c.server
	if !s.ownerOnly {
		return nil
	}
	// Nodes that run as different users forward requests to each other.
	if isNode := s.opts.HasNodeCertificate; isNode != nil && isNode(c.tlsState()) {
		return nil
	}
	err := localuser.CheckConn(c.raw)
	if err == nil {
		return nil
	}
	if errors.Is(err, net.ErrClosed) { // a client that has left is worth no warning
		return io.EOF
	}
	// Nor is a health check, which connects, sends nothing and may reset the connection.
	if err := c.awaitFrame(wait); err != nil {
		return err
	}
	s.mu.Lock()
	report, others := s.refused.add(s.backend.Clock().Now())
	s.mu.Unlock()
	if report {
		s.opts.Logger.Warn("kafka: local user refused", "err", err, "others_since_last_line", others)
	}
	return err
}

// watchInput returns a channel that is closed when the client sends more, or the connection ends. It
// reads at most one buffer. Only the connection's reader may call it, and must call end, which returns
// the error of the read, before it reads again.
func (c *conn) watchInput() (input <-chan struct{}, end func() error) {
	done := make(chan struct{})
	err := c.net.SetReadDeadline(time.Time{})
	go func() {
		defer close(done)
		if err == nil {
			err = c.in.wait()
		}
	}()
	return done, func() error {
		_ = c.net.SetReadDeadline(time.Unix(1, 0)) // unblocks the goroutine; fails only if that read does
		<-done
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		}
		return err
	}
}

// acquire waits up to Limits.RequestTimeout for n bytes of memory.
func (c *conn) acquire(b budgetShare, n int64) (int64, error) {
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

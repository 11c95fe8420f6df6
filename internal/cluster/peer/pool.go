package peer

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// Pool sends requests to peers. It is safe for concurrent use.
type Pool struct {
	cfg    Config
	ctx    context.Context // parent context of all connections
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup // link goroutines; added under mu while not closed

	mu     sync.Mutex
	closed bool
	nodes  map[base.NodeID]*node
}

// New returns a Pool with no peers. The Pool connects on demand. The error is a *ConfigError.
func New(cfg Config) (*Pool, error) {
	p := &Pool{cfg: cfg.withDefaults(), nodes: make(map[base.NodeID]*node)}
	if err := p.cfg.validate(); err != nil {
		return nil, err
	}
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	return p, nil
}

// Close fails all pending and future requests with ErrClosed, and blocks until all connections are
// closed and all goroutines have exited. Repeated calls block in the same way.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	nodes := slices.Collect(maps.Values(p.nodes))
	clear(p.nodes)
	p.mu.Unlock()
	p.cancel(ErrClosed)
	for _, n := range nodes {
		n.close(ErrClosed)
	}
	p.wg.Wait()
}

// SetAddress sets a node's host:port. If the address has changed, connections to the old address
// are closed and their requests fail with ErrAddressChanged. Requests that are still waiting for a
// connection use the new address. The error is ErrInvalidRequest or ErrClosed.
func (p *Pool) SetAddress(id base.NodeID, addr string) error {
	if id == 0 || id > math.MaxInt32 {
		return fmt.Errorf("%w: node id must be from 1 to %d, not %d", ErrInvalidRequest, math.MaxInt32, id)
	}
	if host, port, err := net.SplitHostPort(addr); err != nil {
		return fmt.Errorf("%w: address of node %d: %w", ErrInvalidRequest, id, err)
	} else if host == "" || port == "" {
		return fmt.Errorf("%w: address of node %d, %q, must have a host and a port", ErrInvalidRequest, id, addr)
	}
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return ErrClosed
	}
	n := p.nodes[id]
	if n == nil {
		p.nodes[id] = newNode(p, id, addr)
		p.mu.Unlock()
		return nil
	}
	p.mu.Unlock()
	n.setAddress(addr)
	return nil
}

// Remove removes a node and closes its connections. Pending and future requests to it fail with
// ErrNoAddress.
func (p *Pool) Remove(id base.NodeID) {
	p.mu.Lock()
	n := p.nodes[id]
	delete(p.nodes, id)
	p.mu.Unlock()
	if n != nil {
		n.close(ErrNoAddress)
	}
}

// Disconnect closes the connections to a node and cancels connection attempts, so that all pending
// requests to it fail with ErrDisconnected. Use it when the node is known to be down, to avoid
// waiting for Config.Timeout. Later requests reconnect.
func (p *Pool) Disconnect(id base.NodeID) {
	p.mu.Lock()
	n := p.nodes[id]
	p.mu.Unlock()
	if n != nil {
		n.interrupt(ErrDisconnected)
	}
}

// Do sends a request and returns the response. It is Start followed by Wait.
//
// Do sets the version of req to the highest that both sides support, so req must use the fields of
// the newest version. Either all topics must have names, or all must have IDs. The caller must
// check the error codes in the response; only the methods that are named after an API convert them
// to errors.
func (p *Pool) Do(ctx context.Context, id base.NodeID, req kmsg.Request) (kmsg.Response, error) {
	c, err := p.Start(ctx, id, req)
	if err != nil {
		return nil, err
	}
	return c.Wait(ctx)
}

// do is Do with the response's concrete type.
func do[R kmsg.Response](ctx context.Context, p *Pool, id base.NodeID, req kmsg.Request) (R, error) {
	resp, err := p.Do(ctx, id, req)
	typed, _ := resp.(R) // resp is nil after an error
	return typed, err
}

// Start enqueues a request and returns without waiting for the response. While Config.MaxInFlight
// or Config.LongConnsPerPeer is reached, it blocks until there is capacity or ctx is done. req and
// the data that it refers to must not be modified until Wait returns.
//
// Produce requests with the same first partition are sent in the order of their Start calls,
// provided that either all or none of them have the topic ID. If a connection breaks with requests
// in flight, all requests queued on it fail too. A request is therefore never sent after an earlier
// request has failed, unless it was started after that failure.
//
// The error is an *UnreachableError with Sent false if the node's address is unknown, an
// *InterruptedError, ErrUnknownAPI or ErrClosed.
func (p *Pool) Start(ctx context.Context, id base.NodeID, req kmsg.Request) (*Call, error) {
	if req == nil {
		return nil, fmt.Errorf("%w: nil", ErrInvalidRequest)
	}
	a := findAPI(req.Key())
	if a == nil {
		return nil, fmt.Errorf("%w: %s", ErrUnknownAPI, kmsg.NameForKey(req.Key()))
	}
	c := &Call{api: a, req: req, allowed: a.versions(req), done: make(chan struct{})}
	if c.allowed.lo > c.allowed.hi {
		return nil, fmt.Errorf("%w: %s request mixes topics that have only names with topics that have only ids", ErrInvalidRequest, a.Key.Name())
	}
	p.mu.Lock()
	n, closed := p.nodes[id], p.closed
	p.mu.Unlock()
	switch {
	case closed:
		return nil, ErrClosed
	case n == nil:
		return nil, &UnreachableError{Node: id, API: a.Key, Err: ErrNoAddress}
	}
	if err := context.Cause(ctx); err != nil {
		return nil, &InterruptedError{Node: id, API: a.Key, Err: err}
	}
	if err := n.start(ctx, c); err != nil {
		return nil, err
	}
	return c, nil
}

// spawn starts a link's goroutine. It returns false if the pool is closed.
func (p *Pool) spawn(run func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.wg.Go(run)
	return true
}

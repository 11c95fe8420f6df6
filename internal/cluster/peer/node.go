package peer

import (
	"context"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// node holds the links to one peer.
type node struct {
	pool    *Pool
	id      base.NodeID
	ordered []*link
	members []*link
	short   []*link
	ended   chan struct{} // closed by close

	// slots holds a token for each long request in progress.
	slots chan struct{}

	mu        sync.Mutex // acquired before link.mu
	closed    error      // reason for closing; nil while the node is open
	addr      string
	long      []*link // all long links
	free      []*link // idle long links, most recently used last
	abandoned []*link // long links whose caller has stopped waiting, oldest first
	waiting   int     // number of blocked takeLong calls
}

func newNode(p *Pool, id base.NodeID, addr string) *node {
	n := &node{pool: p, id: id, addr: addr, ended: make(chan struct{}), slots: make(chan struct{}, p.cfg.LongConnsPerPeer)}
	for range p.cfg.ConnsPerPeer {
		n.ordered = append(n.ordered, newLink(n, p.cfg.MaxInFlight))
		n.members = append(n.members, newLink(n, p.cfg.MaxInFlight))
		n.short = append(n.short, newLink(n, p.cfg.MaxInFlight))
	}
	return n
}

func (n *node) address() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addr
}

// interrupt closes all connections and cancels all connection attempts.
func (n *node) interrupt(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.linksLocked() {
		l.interrupt(err)
	}
}

// linksLocked returns all links.
func (n *node) linksLocked() []*link {
	return slices.Concat(n.ordered, n.members, n.short, n.long)
}

func (n *node) setAddress(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.addr == addr {
		return
	}
	n.addr = addr
	for _, l := range n.linksLocked() {
		l.interrupt(ErrAddressChanged)
	}
}

// close fails all pending and future calls.
func (n *node) close(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed != nil {
		return
	}
	n.closed = err
	close(n.ended)
	for _, l := range n.linksLocked() {
		l.close(err)
	}
}

// start enqueues c on one of the connections reserved for its class of API.
func (n *node) start(ctx context.Context, c *Call) error {
	switch c.api.class {
	case classOrdered:
		return n.ordered[orderKey(c.req)%uint64(len(n.ordered))].start(ctx, c)
	case classMember:
		return n.members[memberKey(c.req)%uint64(len(n.members))].start(ctx, c)
	case classShort:
		return n.leastLoaded().start(ctx, c)
	}
	l, err := n.takeLong(ctx, c)
	if err != nil {
		return err
	}
	return l.start(ctx, c)
}

// leastLoaded returns the first short link with the lowest load, so that no more connections are
// opened than there are concurrent requests.
func (n *node) leastLoaded() *link {
	best, load := n.short[0], n.short[0].load()
	for _, l := range n.short[1:] {
		if load == 0 {
			break
		}
		if more := l.load(); more < load {
			best, load = l, more
		}
	}
	return best
}

// takeLong acquires a link for exclusive use. At the limit, it evicts an abandoned request or
// blocks.
func (n *node) takeLong(ctx context.Context, c *Call) (*link, error) {
	select {
	case n.slots <- struct{}{}:
	default:
		n.await(1)
		defer n.await(-1)
		select {
		case n.slots <- struct{}{}:
		case <-ctx.Done():
			return nil, &InterruptedError{Node: n.id, API: c.api.Key, Err: context.Cause(ctx)}
		case <-n.ended:
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed != nil {
		return nil, &UnreachableError{Node: n.id, Addr: n.addr, API: c.api.Key, Err: n.closed}
	}
	if last := len(n.free) - 1; last >= 0 {
		l := n.free[last]
		n.free[last] = nil
		n.free = n.free[:last]
		return l, nil
	}
	l := newLink(n, 1)
	l.long = true
	n.long = append(n.long, l)
	return l, nil
}

// releaseLong frees a long link after its request has completed.
func (n *node) releaseLong(l *link, c *Call) {
	n.mu.Lock()
	c.over = true
	if i := slices.Index(n.abandoned, l); i >= 0 {
		n.abandoned = slices.Delete(n.abandoned, i, i+1)
	}
	n.free = append(n.free, l)
	n.mu.Unlock()
	<-n.slots
}

// abandon records that the caller of c has stopped waiting. It does nothing if c has completed in
// the meantime.
func (n *node) abandon(l *link, c *Call) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.over {
		return
	}
	n.abandoned = append(n.abandoned, l)
	if n.waiting > 0 {
		n.interruptAbandonedLocked()
	}
}

// await adjusts the number of callers that are waiting for a long link. A new waiter evicts an
// abandoned request. If there is none, the next request to be abandoned is evicted.
func (n *node) await(more int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.waiting += more
	if more > 0 {
		n.interruptAbandonedLocked()
	}
}

// interruptAbandonedLocked closes the connection of the oldest abandoned request.
func (n *node) interruptAbandonedLocked() {
	if len(n.abandoned) == 0 {
		return
	}
	l := n.abandoned[0]
	n.abandoned = append(n.abandoned[:0], n.abandoned[1:]...)
	l.interrupt(errAbandoned)
}

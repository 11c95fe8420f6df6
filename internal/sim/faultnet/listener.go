package faultnet

import (
	"net"
	"slices"
	"sync"
)

// listener is a net.Listener on a Node.
type listener struct {
	node *Node
	addr Addr
	// arrived is signaled when waiting may be non-empty.
	arrived chan struct{}
	// closed is closed by the first Close.
	closed chan struct{}

	mu      sync.Mutex
	done    bool
	waiting []*conn // len <= backlog
}

var _ net.Listener = (*listener)(nil)

// push queues the server end of a connection. It returns false if the backlog is full or the
// listener is closed. The caller must hold the Network's lock.
func (l *listener) push(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.done || len(l.waiting) >= backlog {
		return false
	}
	l.waiting = append(l.waiting, c)
	l.signal()
	return true
}

func (l *listener) signal() {
	select {
	case l.arrived <- struct{}{}:
	default:
	}
}

// Accept blocks until a connection arrives or the listener is closed.
func (l *listener) Accept() (net.Conn, error) {
	for {
		l.mu.Lock()
		if len(l.waiting) > 0 && !l.done {
			c := l.waiting[0]
			l.waiting = slices.Delete(l.waiting, 0, 1)
			if len(l.waiting) > 0 {
				l.signal() // another Accept may be blocked
			}
			full := len(l.waiting) == backlog-1
			l.mu.Unlock()
			if full {
				l.node.net.mu.Lock()
				l.node.net.wakeDialsLocked()
				l.node.net.mu.Unlock()
			}
			return c, nil
		}
		l.mu.Unlock()
		select {
		case <-l.arrived:
		case <-l.closed:
			return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.addr, Err: net.ErrClosed}
		}
	}
}

// Close stops listening and resets connections that were not accepted. A second Close returns
// net.ErrClosed.
func (l *listener) Close() error {
	if !l.shut() {
		return &net.OpError{Op: "close", Net: "tcp", Addr: l.addr, Err: net.ErrClosed}
	}
	return nil
}

func (l *listener) shut() bool {
	n := l.node.net
	n.mu.Lock()
	l.mu.Lock()
	if l.done {
		l.mu.Unlock()
		n.mu.Unlock()
		return false
	}
	l.done = true
	close(l.closed)
	waiting := l.waiting
	l.waiting = nil
	l.mu.Unlock()
	delete(n.listeners, string(l.addr))
	n.wakeDialsLocked() // blocked Dials now fail with ECONNREFUSED
	n.mu.Unlock()
	for _, c := range waiting {
		c.abort()
		_ = c.Close() // never accepted, so this is the only Close
	}
	return true
}

// Addr returns the listener's address.
func (l *listener) Addr() net.Addr { return l.addr.standard() }

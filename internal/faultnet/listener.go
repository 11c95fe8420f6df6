package faultnet

import (
	"net"
	"slices"
	"sync"
)

// listener is a net.Listener of a Node.
type listener struct {
	node *Node
	addr Addr
	// arrived has an element when there may be something in waiting.
	arrived chan struct{}
	// closed is closed by the first Close.
	closed chan struct{}

	mu      sync.Mutex
	done    bool
	waiting []*conn // len <= backlog
}

var _ net.Listener = (*listener)(nil)

// push hands over the far end of a connection, unless the backlog is full or the
// listener closed. The Network's lock is held.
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

// Accept waits for a connection, or for Close.
func (l *listener) Accept() (net.Conn, error) {
	for {
		l.mu.Lock()
		if len(l.waiting) > 0 && !l.done {
			c := l.waiting[0]
			l.waiting = slices.Delete(l.waiting, 0, 1)
			if len(l.waiting) > 0 {
				l.signal() // another Accept may wait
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

// Close stops listening. Connections that nobody accepted break. A second Close
// says net.ErrClosed.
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
	n.wakeDialsLocked() // they are refused now
	n.mu.Unlock()
	for _, c := range waiting {
		c.breakOff()
		_ = c.Close() // nobody else will; it was not closed before
	}
	return true
}

// Addr returns the address that is listened on.
func (l *listener) Addr() net.Addr { return l.addr.standard() }

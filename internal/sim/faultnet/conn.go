package faultnet

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// pair is a connection: its two ends and the data in flight between them.
type pair struct {
	net  *Network
	ends [2]*conn // the dialer's end, then the listener's

	// mu guards the fields below and the fields of both ends.
	mu sync.Mutex
	// changed is closed and replaced to wake blocked calls.
	changed chan struct{}
	waiting int // number of calls blocked on changed
}

// conn is one end of a connection.
type conn struct {
	pair          *pair
	peer          *conn
	node          *Node
	local, remote Addr

	// Guarded by pair.mu.
	in            stream // data written by the peer
	closed        bool   // set by Close
	broken        bool   // this end has observed a reset
	wroteAll      bool   // set by CloseWrite or Close
	readDeadline  time.Time
	writeDeadline time.Time
}

var _ net.Conn = (*conn)(nil)

// stream is one direction of a connection. Unless the link is cut, the pieces whose arrival time
// has passed are readable.
type stream struct {
	pieces []piece
	bytes  int // total size of pieces, at most bufferBytes
	ended  bool
	// endsAt is when EOF arrives, after all pieces. It is valid once ended is set.
	endsAt time.Time
	// reset is set when the writer resets the connection. The reader observes the reset at resetAt,
	// regardless of data in flight.
	reset   bool
	resetAt time.Time
	lastAt  time.Time // earliest arrival time of the next piece, which preserves order
}

type piece struct {
	data      []byte
	arrivesAt time.Time // zero means immediately
}

func newPair(from, to *Node, local, remote Addr) *pair {
	p := &pair{net: from.net, changed: make(chan struct{})}
	a := &conn{pair: p, node: from, local: local, remote: remote}
	b := &conn{pair: p, node: to, local: remote, remote: local}
	a.peer, b.peer = b, a
	p.ends = [2]*conn{a, b}
	return p
}

func (p *pair) wake() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wakeLocked()
}

func (p *pair) wakeLocked() {
	if p.waiting > 0 {
		close(p.changed)
		p.changed = make(chan struct{})
	}
}

// waitLocked releases mu until the connection changes or, if until is not zero, that time is
// reached.
func (p *pair) waitLocked(until time.Time) {
	p.waiting++
	changed := p.changed
	p.mu.Unlock()
	if until.IsZero() {
		<-changed
	} else {
		timer := time.NewTimer(time.Until(until))
		select {
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
	}
	p.mu.Lock()
	p.waiting--
}

func (c *conn) errorOf(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

// canReceive reports whether the link from the peer is up.
func (c *conn) canReceive() bool { return !c.pair.net.cut(c.peer.node.name, c.node.name) }

// noticeLocked marks this end as broken if the peer's reset has arrived. If the reset is still in
// flight, it returns the arrival time.
func (c *conn) noticeLocked(hears bool) (again time.Time) {
	if c.broken || !c.in.reset || !hears {
		return time.Time{}
	}
	if !arrived(c.in.resetAt) {
		return c.in.resetAt
	}
	c.broken = true
	c.in.pieces, c.in.bytes = nil, 0
	return time.Time{}
}

func arrived(at time.Time) bool { return at.IsZero() || !time.Now().Before(at) }

func expired(deadline time.Time) bool { return !deadline.IsZero() && arrived(deadline) }

// earlier returns the earlier of two times, ignoring zero values.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// Read reads the data that has arrived, and blocks until there is at least one byte.
func (c *conn) Read(b []byte) (int, error) {
	p := c.pair
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		hears := c.canReceive()
		again := c.noticeLocked(hears)
		switch {
		case c.closed:
			return 0, c.errorOf("read", net.ErrClosed)
		case c.broken:
			return 0, c.errorOf("read", os.NewSyscallError("read", syscall.ECONNRESET))
		case expired(c.readDeadline):
			return 0, c.errorOf("read", os.ErrDeadlineExceeded)
		case len(b) == 0:
			return 0, nil
		}
		if hears {
			if n := c.takeLocked(b); n > 0 {
				p.wakeLocked() // buffer space is free for the writer
				return n, nil
			}
			switch {
			case len(c.in.pieces) > 0:
				again = earlier(again, c.in.pieces[0].arrivesAt)
			case c.in.ended && arrived(c.in.endsAt):
				return 0, io.EOF
			case c.in.ended:
				again = earlier(again, c.in.endsAt)
			}
		}
		p.waitLocked(earlier(again, c.readDeadline))
	}
}

// takeLocked moves data that has arrived into b.
func (c *conn) takeLocked(b []byte) int {
	n := 0
	for n < len(b) && len(c.in.pieces) > 0 && arrived(c.in.pieces[0].arrivesAt) {
		first := &c.in.pieces[0]
		k := copy(b[n:], first.data)
		n += k
		first.data = first.data[k:]
		if len(first.data) == 0 {
			*first = piece{}
			c.in.pieces = c.in.pieces[1:]
		}
	}
	c.in.bytes -= n
	return n
}

// Write sends b over the link, and blocks while the buffer is full.
func (c *conn) Write(b []byte) (int, error) {
	p, out := c.pair, &c.peer.in
	p.mu.Lock()
	defer p.mu.Unlock()
	written := 0
	for {
		hears := c.canReceive()
		again := c.noticeLocked(hears)
		switch {
		case c.closed:
			return written, c.errorOf("write", net.ErrClosed)
		case c.broken:
			return written, c.errorOf("write", os.NewSyscallError("write", syscall.ECONNRESET))
		case expired(c.writeDeadline):
			return written, c.errorOf("write", os.ErrDeadlineExceeded)
		case c.wroteAll, c.peer.closed && hears && c.canSend():
			return written, c.errorOf("write", os.NewSyscallError("write", syscall.EPIPE))
		case written == len(b):
			return written, nil
		}
		for out.bytes < bufferBytes && written < len(b) {
			n := min(len(b)-written, pieceBytes, bufferBytes-out.bytes)
			at, broken := p.net.send(c.node.name, c.peer.node.name, n)
			if broken {
				c.broken = true
				c.sendResetLocked()
				p.wakeLocked()
				return written, c.errorOf("write", os.NewSyscallError("write", syscall.ECONNRESET))
			}
			out.push(b[written:written+n], at)
			written += n
			p.wakeLocked()
		}
		if written == len(b) {
			return written, nil
		}
		p.waitLocked(earlier(again, c.writeDeadline))
	}
}

// canSend reports whether the link to the peer is up.
func (c *conn) canSend() bool { return c.peer.canReceive() }

// push appends a copy of data that arrives at the given time, but not before earlier data.
func (s *stream) push(data []byte, at time.Time) {
	s.bytes += len(data)
	at = s.notBefore(at)
	if n := len(s.pieces); n > 0 && s.pieces[n-1].arrivesAt.Equal(at) && len(s.pieces[n-1].data)+len(data) <= pieceBytes {
		s.pieces[n-1].data = append(s.pieces[n-1].data, data...)
		return
	}
	s.pieces = append(s.pieces, piece{append(make([]byte, 0, len(data)), data...), at})
}

// notBefore delays the arrival time at, if necessary, so that it does not precede earlier data.
func (s *stream) notBefore(at time.Time) time.Time {
	if at.Before(s.lastAt) {
		return s.lastAt
	}
	s.lastAt = at
	return at
}

// CloseWrite sends EOF to the peer. This end can still read.
func (c *conn) CloseWrite() error {
	p := c.pair
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case c.closed:
		return c.errorOf("close", net.ErrClosed)
	case c.wroteAll:
		return nil
	}
	c.endLocked()
	p.wakeLocked()
	return nil
}

func (c *conn) endLocked() {
	c.wroteAll = true
	at, _ := c.pair.net.send(c.node.name, c.peer.node.name, 0)
	c.peer.in.ended, c.peer.in.endsAt = true, c.peer.in.notBefore(at)
}

// sendResetLocked sends a reset to the peer. Data still in flight is lost.
func (c *conn) sendResetLocked() {
	if c.peer.in.reset {
		return
	}
	c.peer.in.reset = true
	c.peer.in.resetAt, _ = c.pair.net.send(c.node.name, c.peer.node.name, 0)
}

// Close closes both directions. Written data is still delivered, unless there is unread data from
// the peer: then the connection is reset, as in TCP.
func (c *conn) Close() error {
	p := c.pair
	p.mu.Lock()
	if c.closed {
		p.mu.Unlock()
		return c.errorOf("close", net.ErrClosed)
	}
	c.closed = true
	switch {
	case c.broken:
	case c.in.bytes > 0:
		c.sendResetLocked()
	case !c.wroteAll:
		c.endLocked()
	}
	c.in.pieces = nil // keep in.bytes: no reader will free buffer space
	gone := c.peer.closed
	p.wakeLocked()
	p.mu.Unlock()
	if gone {
		p.net.mu.Lock()
		delete(p.net.pairs, p)
		p.net.mu.Unlock()
	}
	return nil
}

// abort resets the connection from this end, for example because its process died. The peer
// observes the reset once the link delivers it.
func (c *conn) abort() {
	p := c.pair
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.closed || c.broken {
		return
	}
	c.broken = true
	c.in.pieces, c.in.bytes = nil, 0
	c.sendResetLocked()
	p.wakeLocked()
}

// breakBoth resets both ends. Each end observes the reset as soon as its incoming link is up.
func (p *pair) breakBoth() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.ends {
		c.in.reset, c.in.resetAt = true, time.Time{}
	}
	p.wakeLocked()
}

// InProcess tells servers that no other user can be at the other end, although the address may be on loopback.
func (*conn) InProcess() {}

// LocalAddr returns this end's address.
func (c *conn) LocalAddr() net.Addr { return c.local.standard() }

// RemoteAddr returns the peer's address.
func (c *conn) RemoteAddr() net.Addr { return c.remote.standard() }

// SetDeadline sets both deadlines.
func (c *conn) SetDeadline(t time.Time) error {
	return c.set(func() { c.readDeadline, c.writeDeadline = t, t })
}

// SetReadDeadline sets the deadline for Read. The zero time means no deadline.
func (c *conn) SetReadDeadline(t time.Time) error { return c.set(func() { c.readDeadline = t }) }

// SetWriteDeadline sets the deadline for Write. The zero time means no deadline.
func (c *conn) SetWriteDeadline(t time.Time) error { return c.set(func() { c.writeDeadline = t }) }

func (c *conn) set(f func()) error {
	c.pair.mu.Lock()
	defer c.pair.mu.Unlock()
	if c.closed {
		return c.errorOf("set", net.ErrClosed)
	}
	f()
	c.pair.wakeLocked()
	return nil
}

package mirror

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/adminclient"
)

const (
	// writeBytesMax is the most that a connection must send within one timeout.
	writeBytesMax = 64 << 10
	// slowestBytesPerSecond is the rate that is assumed where progress cannot be observed.
	slowestBytesPerSecond = 4 << 10
	// slowResponseTime is how long a response must have been arriving to count as filling the link.
	slowResponseTime = time.Second
)

// slowestTime returns the whole seconds that bytes take on the slowest link.
func slowestTime(bytes int) time.Duration {
	return time.Duration(bytes/slowestBytesPerSecond) * time.Second
}

// link opens the connections to remote brokers, for a network that can be slow and can drop connections silently.
//
// A deadline starts again whenever data moves, so a large batch on a slow link is not taken for an outage. A write ends
// when a buffer has the data, so deadlines also allow for the time in which the requests in flight may leave that buffer.
//
// Small requests on other connections still reveal an outage. Once one connection has timed out or a dial has failed,
// the other silent connections to that broker are closed, so that each need not time out in turn.
//
// All connections may share one deep queue, in which small messages wait behind a large one. So a response that keeps
// arriving extends the deadlines of the others, and a large request outlasts their timeouts until the broker responds again.
type link struct {
	next adminclient.DialFunc

	mu     sync.Mutex
	conns  map[*linkConn]bool
	spared []*linkConn // silent at another's timeout, which their requests may have caused
	slowAt time.Time   // when data of a slow response last arrived
}

func newLink(dial adminclient.DialFunc) *link {
	return &link{next: dial, conns: make(map[*linkConn]bool)}
}

func (l *link) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := l.connect(ctx, network, addr)
	if err != nil {
		if ctx.Err() == nil {
			l.closeSilent(addr)
		}
		return nil, err
	}
	c := &linkConn{Conn: conn, link: l, addr: addr}
	c.read.apply, c.write.apply = conn.SetReadDeadline, conn.SetWriteDeadline
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[c] = true
	return c, nil
}

// connect dials, and again while the handshake may time out behind a slow response. A dialer has its own timeout too.
func (l *link) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	for due := time.Now().Add(silenceTimeout); ; {
		began := time.Now()
		attempt, cancel := context.WithTimeout(ctx, silenceTimeout)
		conn, err := l.next(attempt, network, addr)
		cancel()
		if _, isQueued := l.queuedUntil(due); err == nil || !isQueued || ctx.Err() != nil || time.Since(began) < slowResponseTime {
			return conn, err
		}
	}
}

// requestTimeout returns the limit for a request that carries no records, and starts now.
func (l *link) requestTimeout() time.Duration {
	if _, isQueued := l.queuedUntil(time.Now()); isQueued {
		return requestTimeout + slowestTime(windowMax)
	}
	return requestTimeout
}

// closeSilent closes the connections to addr on which no data has moved for silenceTimeout, but spares those with large requests.
func (l *link) closeSilent(addr string) {
	var silent []*linkConn
	l.mu.Lock()
	for c := range l.conns {
		switch {
		case c.addr != addr || !c.read.isSilent() || !c.write.isSilent():
		case !c.write.mayFillQueue():
			silent = append(silent, c)
		case !slices.Contains(l.spared, c):
			l.spared = append(l.spared, c)
		}
	}
	l.mu.Unlock()
	for _, c := range silent {
		_ = c.Close() // its client sees the error of the next read or write
	}
}

// received notes data from c's broker, of a response that has been arriving since began.
func (l *link) received(c *linkConn, began time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.Sub(began) >= slowResponseTime {
		c.slowBegan, c.slowMoved, l.slowAt = began, now, now
	}
	l.spared = slices.DeleteFunc(l.spared, func(other *linkConn) bool {
		if other != c && other.addr == c.addr { // the queue has drained, or an outage has ended
			due := time.Now().Add(silenceTimeout)
			other.read.moveTo(due)
			other.write.moveTo(due)
		}
		return other.addr == c.addr
	})
}

// queuedUntil returns how long to wait for a response that was due at a time, because it may be behind a slow one.
// Those that began later do not count, or a busy link would hide a dead connection.
func (l *link) queuedUntil(due time.Time) (until time.Time, isQueued bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		if t := c.slowMoved.Add(silenceTimeout); c.slowBegan.Before(due) && t.After(until) {
			until = t
		}
	}
	return until, time.Now().Before(until)
}

// wasFullAfter reports whether a slow response has filled the link after t.
func (l *link) wasFullAfter(t time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.slowAt.After(t)
}

// isSending reports whether a request has been waiting for longer than a broker takes to respond, and may still be on its way.
func (l *link) isSending() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		if c.read.isDraining() || c.write.isDraining() {
			return true
		}
	}
	return false
}

type linkConn struct {
	net.Conn
	link        *link
	addr        string
	read, write deadline

	slowBegan, slowMoved time.Time // of the last slow response; guarded by link.mu

	mu       sync.Mutex
	requests []int // the sizes of the writes that await a response, oldest first
}

func (c *linkConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	for due := time.Now(); n == 0 && errors.Is(err, os.ErrDeadlineExceeded); n, err = c.Conn.Read(b) {
		if until, isQueued := c.link.queuedUntil(due); !isQueued || !c.read.moveTo(until) {
			break
		}
	}
	c.note(&c.read, err)
	if err == nil {
		c.link.received(c, c.read.movingSince())
	}
	return n, err
}

func (c *linkConn) Write(b []byte) (written int, err error) {
	c.mu.Lock()
	c.requests = append(c.requests, len(b))
	err = c.allowLocked()
	c.mu.Unlock()
	for written < len(b) && err == nil {
		var n int
		n, err = c.Conn.Write(b[written:min(written+writeBytesMax, len(b))])
		written += n
		c.note(&c.write, err)
	}
	return written, err
}

// note takes the result of a read or write.
func (c *linkConn) note(d *deadline, err error) {
	if err == nil {
		d.renew()
	} else if errors.Is(err, os.ErrDeadlineExceeded) && d.isTimeout() {
		c.link.closeSilent(c.addr)
	}
}

// allowLocked extends both deadlines by the time in which buffers may drain.
func (c *linkConn) allowLocked() error {
	buffered := 0
	for _, size := range c.requests {
		buffered += size
	}
	drain := slowestTime(min(buffered, windowMax))
	return errors.Join(c.read.allow(drain), c.write.allow(drain))
}

func (c *linkConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.IsZero() && len(c.requests) > 0 { // kgo writes each request at once, and clears the deadline after each response
		c.requests = slices.Delete(c.requests, 0, 1)
	}
	return errors.Join(c.allowLocked(), c.read.set(t))
}

func (c *linkConn) SetWriteDeadline(t time.Time) error { return c.write.set(t) }
func (c *linkConn) SetDeadline(t time.Time) error      { return errors.Join(c.read.set(t), c.write.set(t)) }

func (c *linkConn) Close() error {
	c.link.mu.Lock()
	delete(c.link.conns, c)
	c.link.spared = slices.DeleteFunc(c.link.spared, func(other *linkConn) bool { return other == c })
	c.link.mu.Unlock()
	return c.Conn.Close()
}

// deadline is the deadline of one direction of a connection.
type deadline struct {
	apply func(time.Time) error

	mu      sync.Mutex
	timeout time.Duration // not positive if there is no deadline, or if it was set to cancel a call
	drain   time.Duration // extends a positive timeout
	began   time.Time     // when the timeout was set
	first   time.Time     // when data first moved after that, or zero
	moved   time.Time     // when data last moved
}

func (d *deadline) set(t time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.first = time.Time{}
	d.began, d.timeout = time.Now(), time.Until(t)
	if d.timeout > 0 {
		t = t.Add(d.drain)
	}
	return d.apply(t)
}

// allow sets the time that buffered requests may take.
func (d *deadline) allow(drain time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	isLonger := drain > d.drain
	d.drain = drain
	if isLonger && d.timeout > 0 {
		return d.apply(time.Now().Add(d.timeout + drain))
	}
	return nil
}

// moveTo replaces the end of a running timeout until data moves, and reports whether there is one.
func (d *deadline) moveTo(t time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.timeout > 0 && d.apply(t) == nil
}

func (d *deadline) movingSince() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return cmp.Or(d.first, d.moved)
}

// mayFillQueue reports whether the buffered requests could make another one time out.
func (d *deadline) mayFillQueue() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.drain > silenceTimeout/2
}

func (d *deadline) isDraining() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	waited := time.Since(d.began)
	return d.timeout > 0 && waited > silenceTimeout && waited < d.drain
}

func (d *deadline) renew() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.moved = time.Now()
	if d.timeout > 0 {
		_ = d.apply(d.moved.Add(d.timeout + d.drain)) // fails only on a closed connection, which the next call reports
	}
	d.first = cmp.Or(d.first, d.moved)
}

func (d *deadline) isTimeout() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.timeout > 0
}

func (d *deadline) isSilent() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.moved) >= silenceTimeout
}

package peer

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"time"
)

const (
	// chunkBytes is the target size of one write. A large request may exceed it.
	chunkBytes = 256 << 10
	// chunkBytesKept is the largest write buffer that is reused.
	chunkBytesKept = 4 << 20
	// readBufferBytes is the size of the read buffer, which serves small responses.
	readBufferBytes = 16 << 10
)

// errIdle is the reason for closing an idle connection.
var errIdle = errors.New("idle")

// conn is an established connection. The link's goroutine writes requests, and a second goroutine
// reads responses, which arrive in request order.
type conn struct {
	link   *link
	addr   string
	raw    net.Conn // closed to end the connection
	net    net.Conn // raw, or TLS over it
	in     *bufio.Reader
	served map[int16]versions

	chunk   []byte    // owned by the writer
	lastUse time.Time // owned by the writer; from Config.Clock

	dead chan struct{} // closed by endLocked

	// Guarded by link.mu:
	err         error   // why the connection ended; set once
	sent        []*Call // awaiting a response, oldest first
	correlation int32   // correlation ID of sent[0]; the rest are consecutive
	gotResponse bool    // at least one response was received
}

// endLocked closes the connection, which makes all reads and writes fail.
func (c *conn) endLocked(err error) {
	if c.err != nil {
		return
	}
	c.err = err
	close(c.dead)
	_ = c.raw.Close() // the connection is discarded either way
}

func (c *conn) end(err error) {
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	c.endLocked(err)
}

// write sends queued requests until the connection ends.
func (c *conn) write() {
	cfg := &c.link.node.pool.cfg
	idle := cfg.Clock.NewTimer(cfg.IdleTimeout)
	defer idle.Stop()
	for {
		if c.collect() {
			if err := c.writeChunk(); err != nil {
				if errors.Is(err, os.ErrDeadlineExceeded) {
					err = fmt.Errorf("%w: write blocked because the peer is not reading", ErrTimeout)
				}
				c.end(err)
				return
			}
			if cap(c.chunk) > chunkBytesKept {
				c.chunk = nil
			}
			continue
		}
		select {
		case <-c.link.wake:
		case <-c.dead:
			return
		case now := <-idle.C():
			idle.Reset(c.idle(now, cfg.IdleTimeout))
		}
	}
}

// writeChunk writes the chunk in pieces, so that the timeouts measure the lack of progress. The chunk's last request
// gets twice the time that the pieces take: the peer cannot serve it yet, and its end still waits in the socket's buffer.
func (c *conn) writeChunk() error {
	for rest := c.chunk; ; {
		began := time.Now()
		if err := c.net.SetWriteDeadline(began.Add(c.link.node.pool.cfg.Timeout)); err != nil {
			return err
		}
		n, err := c.net.Write(rest[:min(len(rest), pieceBytes)])
		rest = rest[n:]
		if err != nil || len(rest) == 0 {
			return err
		}
		c.link.mu.Lock()
		if last := len(c.sent) - 1; last >= 0 {
			c.sent[last].deadline = c.sent[last].deadline.Add(2 * time.Since(began))
			if last == 0 {
				c.await(c.sent[0].deadline)
			}
		}
		c.link.mu.Unlock()
	}
}

// idle closes the connection if it has been unused for limit. It returns the time until the next
// check.
func (c *conn) idle(now time.Time, limit time.Duration) time.Duration {
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	left := limit - now.Sub(c.lastUse)
	if left > 0 {
		return left
	}
	if len(c.sent) == 0 && len(c.link.queue) == 0 {
		c.endLocked(errIdle)
	}
	return limit
}

// collect encodes queued requests into the next chunk, and reports whether there were any.
func (c *conn) collect() bool {
	l := c.link
	c.chunk = c.chunk[:0]
	var refused []*Call
	var why []error
	l.mu.Lock()
	taken := 0
	now := time.Now()
	for c.err == nil && taken < len(l.queue) && len(c.chunk) < chunkBytes {
		call := l.queue[taken]
		l.queue[taken] = nil
		taken++
		served, ok := c.served[int16(call.api.Key)]
		if !ok {
			served = notServed
		}
		version, err := call.choose(served)
		if err == nil {
			call.version = version
			call.req.SetVersion(version)
			c.chunk, err = appendRequest(c.chunk, call.req, c.correlation+int32(len(c.sent)), l.node.pool.cfg.ClientID)
		}
		if err != nil {
			refused, why = append(refused, call), append(why, err)
			continue
		}
		call.deadline = now.Add(responseTimeout(call.api, call.req, l.node.pool.cfg.Timeout))
		call.req = nil // the caller owns the request again
		if len(c.sent) == 0 {
			c.await(call.deadline)
		}
		c.sent = append(c.sent, call)
	}
	l.queue = append(l.queue[:0], l.queue[taken:]...)
	l.mu.Unlock()
	for i, call := range refused {
		call.finish(nil, why[i])
	}
	if len(c.chunk) > 0 {
		c.lastUse = l.node.pool.cfg.Clock.Now()
	}
	return len(c.chunk) > 0
}

// await sets the deadline for the next byte of a response. The zero time means no deadline.
func (c *conn) await(deadline time.Time) {
	if err := c.net.SetReadDeadline(deadline); err != nil {
		c.endLocked(err)
	}
}

// read reads responses until an error occurs, and then closes the connection.
func (c *conn) read() {
	for {
		if err := c.readResponse(); err != nil {
			c.end(err)
			return
		}
	}
}

// readResponse reads one response and completes its call.
func (c *conn) readResponse() error {
	if _, err := c.in.Peek(1); err != nil {
		return c.readError(err)
	}
	c.link.mu.Lock()
	if len(c.sent) == 0 {
		c.link.mu.Unlock()
		return fmt.Errorf("%w: unsolicited data", ErrMalformed)
	}
	call, correlation := c.sent[0], c.correlation
	c.link.mu.Unlock()

	body, err := c.readFrame(correlation, c.link.node.pool.cfg.MaxResponseBytes)
	if err != nil {
		return c.readError(err)
	}
	resp, err := decode(call.api, call.version, body, c.link.node.pool.decodedMax())
	if err != nil {
		return err
	}
	c.link.mu.Lock()
	c.sent[0] = nil
	c.sent = c.sent[1:]
	c.correlation++
	c.gotResponse = true
	var due time.Time
	if len(c.sent) > 0 {
		// The previous request may have delayed the next one on the peer.
		due = time.Now().Add(c.link.node.pool.cfg.Timeout)
		if next := c.sent[0].deadline; next.After(due) {
			due = next
		}
	}
	c.await(due)
	c.link.mu.Unlock()
	call.finish(resp, nil)
	return nil
}

// readError converts an exceeded deadline to ErrTimeout.
func (c *conn) readError(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return ErrTimeout
	}
	return err
}

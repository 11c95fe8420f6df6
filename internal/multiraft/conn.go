package multiraft

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"
)

const (
	// readBufferBytes is the size of a connection's buffer for small frames.
	readBufferBytes = 32 << 10
	// slowFrame is the time from which a frame that is still arriving may hold up heartbeats.
	slowFrame = 150 * time.Millisecond
)

// conn is a connection to a peer. One goroutine may read and one may write at a time.
type conn struct {
	t        *Transport
	raw      net.Conn // closed to end the connection
	accepted bool
	peer     Peer
	version  uint16 // of the protocol; set by the handshake
	// roundTrip is that of a dialer's handshake.
	roundTrip time.Duration

	link progressConn  // over raw
	c    net.Conn      // link, or TLS over it
	r    *bufio.Reader // reads from c
	w    *bufio.Writer // writes to c; nil for plain TCP, which supports vectored writes

	// observe, if not nil, is the result of observer.Observe.
	observe func(received, sent int64)
	// bodyBegan is when the wait for the body of a Raft frame began, or zero.
	bodyBegan time.Time

	bufs   net.Buffers // scratch space for send
	to     callPeer    // set if dialed for calls
	called bool        // has already carried a call

	handshaking bool    // guarded by t.mu
	purpose     purpose // set once, guarded by t.mu
}

// secure sets up the reader and writer, with TLS if configured.
func (c *conn) secure(ctx context.Context, config func() (*tls.Config, error), wrap func(net.Conn, *tls.Config) *tls.Conn) error {
	c.link.Conn, c.link.writeWait = c.raw, c.t.timeouts.frame
	c.c = &c.link
	if c.t.cfg.TLS != nil {
		conf, err := config()
		if err != nil {
			return err
		}
		tc := wrap(&c.link, conf)
		if err := tc.HandshakeContext(ctx); err != nil {
			c.alertPlainText(err)
			return fmt.Errorf("TLS handshake: %w", err)
		}
		c.c = tc
	}
	c.r = bufio.NewReaderSize(c, readBufferBytes)
	if _, ok := c.raw.(*net.TCPConn); !ok || c.t.cfg.TLS != nil {
		c.w = bufio.NewWriterSize(c.c, readBufferBytes)
	}
	return nil
}

// Read is the source of c.r.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.c.Read(p)
	if n > 0 && c.observe != nil {
		c.observe(int64(n), 0)
	}
	if n > 0 && !c.bodyBegan.IsZero() && time.Since(c.bodyBegan) >= slowFrame {
		if r := c.t.raft.Load(); r != nil && r.pacer != nil {
			r.pacer.trickle(c.peer.Addr)
		}
		if o, ok := c.t.cfg.Network.(observer); ok {
			o.Trickle(c.peer.Node)
		}
	}
	return n, err
}

// plainTextAlert is an unencrypted TLS unexpected_message alert.
var plainTextAlert = []byte{21, 3, 3, 0, 2, 2, 10}

// alertPlainText sends a TLS alert to a peer that does not use TLS. crypto/tls leaves this to its
// callers, and a peer that only saw the connection close would retry forever.
func (c *conn) alertPlainText(handshake error) {
	var record tls.RecordHeaderError
	if !errors.As(handshake, &record) || record.Conn == nil {
		return
	}
	_, _ = c.link.Write(plainTextAlert) // the connection is closed regardless
}

// send writes one frame.
func (c *conn) send(t frameType, parts ...[]byte) error {
	var size int64
	for _, p := range parts {
		size += int64(len(p))
	}
	if c.observe != nil {
		c.observe(0, size)
	}
	if c.w == nil {
		return writeFrame(c.c, t, &c.bufs, parts...)
	}
	if err := writeFrame(c.w, t, &c.bufs, parts...); err != nil {
		return err
	}
	return c.w.Flush()
}

// receive reads one frame. It waits up to idle for the header.
func (c *conn) receive(t frameType, idle time.Duration) ([]byte, error) {
	h, err := c.header(idle, c.t.cfg.MaxFrameBytes, t)
	if err != nil {
		return nil, err
	}
	return h.readBody(c.r)
}

// header reads the header of a frame of one of the given types. The caller must read the body next.
func (c *conn) header(idle time.Duration, limit int, types ...frameType) (frameHeader, error) {
	c.link.readWait, c.bodyBegan = idle, time.Time{}
	h, err := readFrameHeader(c.r)
	if err != nil {
		return frameHeader{}, err
	}
	if err := h.checkAny(limit, types...); err != nil {
		return frameHeader{}, err
	}
	if c.purpose != purposeCalls && int64(c.r.Buffered()) < h.size {
		c.bodyBegan = time.Now()
	}
	// Transfers that share a link wait for each other, also within a frame. One that has stalled is displaced by the next.
	if c.purpose != purposeSnapshot {
		c.link.readWait = c.t.timeouts.frame
	}
	return h, nil
}

// serve serves an accepted connection until it closes.
func (c *conn) serve() error {
	h, err := c.serverHandshake()
	if err != nil {
		return err
	}
	if err := c.t.finishHandshake(c, h.purpose); err != nil {
		return err
	}
	switch h.purpose {
	case purposeMessages:
		return c.serveMessages()
	case purposeSnapshot:
		return c.serveSnapshots()
	default:
		return c.serveCalls()
	}
}

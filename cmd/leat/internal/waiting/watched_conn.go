package waiting

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// watchedBytesMax is the size of the largest response that is decoded. A larger one is records, not a refusal.
const watchedBytesMax = 256 << 10

// watchedConn reports the responses of a broker, and their absence, to a Reporter. It changes no bytes.
type watchedConn struct {
	net.Conn
	addr  string
	waits *Reporter

	mu      sync.Mutex
	pending []pendingRequest // oldest first, which is the order of the responses
	frame   []byte           // the part of a response that was read; only the size field of a large one
	read    int64            // how many bytes of the response were read
}

type pendingRequest struct {
	response kmsg.Response // empty, with the request's version
	sent     time.Time
	overdue  *time.Timer
}

// Watch returns a dial function whose connections report to w.
func (w *Reporter) Watch(dial adminclient.DialFunc) adminclient.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		overdue := w.warnOfSilence("the attempt to connect to "+addr, 0)
		conn, err := dial(ctx, network, addr)
		overdue.Stop()
		if err != nil {
			w.closed(addr, kmsg.ApiVersions.Int16(), err) // a TLS handshake precedes this first request
			return nil, err
		}
		return &watchedConn{Conn: conn, addr: addr, waits: w}, nil
	}
}

// IsClosedByPeer reports whether err means that the broker has ended a connection.
func IsClosedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrClosedPipe) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// Write relies on kgo to write each request with one call.
func (c *watchedConn) Write(b []byte) (int, error) {
	header := kbin.Reader{Src: b}
	header.Int32() // the size
	key, version := header.Int16(), header.Int16()
	if req := kmsg.RequestForKey(key); req != nil {
		req.SetVersion(version)
		header.Int32()          // the correlation id
		header.NullableString() // the client id
		c.expect(req, &header)
	}
	n, err := c.Conn.Write(b)
	c.waits.closed(c.addr, key, err)
	return n, err
}

// expect starts to wait for the response to an empty request, whose content follows in rest.
func (c *watchedConn) expect(req kmsg.Request, rest *kbin.Reader) {
	if req.IsFlexible() {
		kmsg.SkipTags(rest)
	}
	var held time.Duration
	switch req := req.(type) {
	case *kmsg.ProduceRequest:
		if req.UnsafeReadFrom(rest.Src) == nil && req.Acks == 0 {
			return // no response follows
		}
	case *kmsg.FetchRequest:
		if req.UnsafeReadFrom(rest.Src) == nil {
			held = time.Duration(req.MaxWaitMillis) * time.Millisecond
		}
	case *kmsg.JoinGroupRequest, *kmsg.DescribeProducersRequest: // a new group waits for members, and the latter carries the polls of an erasure
		held = eraseapi.PollWait
	}
	overdue := c.waits.warnOfSilence(requestTo(c.addr, req.Key()).name, held)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = append(c.pending, pendingRequest{req.ResponseKind(), time.Now(), overdue})
}

func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	for rest := b[:n]; len(rest) > 0 && len(c.pending) > 0; {
		c.pending[0].overdue.Stop()
		part := rest[:min(int64(len(rest)), c.frameBytes()-c.read)]
		rest, c.read = rest[len(part):], c.read+int64(len(part))
		if c.frameBytes() <= watchedBytesMax {
			c.frame = append(c.frame, part...)
		}
		if c.read == c.frameBytes() {
			c.waits.responded(c.addr, c.decode(c.pending[0].response), time.Since(c.pending[0].sent))
			c.pending, c.frame, c.read = c.pending[1:], c.frame[:0], 0
		}
	}
	if len(c.pending) > 0 {
		c.waits.closed(c.addr, c.pending[0].response.Key(), err)
	}
	return n, err
}

// frameBytes returns the length of the current response, or that of its size field until that is read.
func (c *watchedConn) frameBytes() int64 {
	if len(c.frame) < 4 {
		return 4
	}
	return 4 + int64(binary.BigEndian.Uint32(c.frame))
}

// decode fills an empty response from the frame. The result is empty if the frame is too large or malformed.
func (c *watchedConn) decode(resp kmsg.Response) kmsg.Response {
	body := kbin.Reader{Src: c.frame}
	body.Int64() // the size and the correlation id
	if resp.IsFlexible() && resp.Key() != kmsg.ApiVersions.Int16() {
		kmsg.SkipTags(&body)
	}
	if c.read > watchedBytesMax || resp.ReadFrom(body.Src) != nil {
		return kmsg.ResponseForKey(resp.Key())
	}
	return resp
}

func (c *watchedConn) Close() error {
	c.mu.Lock()
	for _, p := range c.pending {
		p.overdue.Stop()
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

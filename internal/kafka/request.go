package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/wire"
)

// request is a frame with its header parsed.
type request struct {
	key, version  int16
	correlationID int32
	clientID      []byte // aliases the frame
	api           *api   // nil if the API is unknown
	supported     bool   // the version is supported
	body          []byte
	cost          int64     // memory for decoding and the response, in addition to the frame
	begun         time.Time // when the request was read
	throttle      int32     // throttle time for the response, in milliseconds
}

// requestRules bounds a request's memory in addition to its frame. A string or number in a list
// costs as much as a struct, because the response has a struct for each.
var requestRules = wire.Rules{Limit: 64 << 20, ListBytes: 256, Trailing: true}

// errMalformed is wrapped by every error about a malformed request.
var errMalformed = wire.ErrMalformed

// parseRequest parses a frame's header and checks that its body is safe to decode. An unsupported
// API or version is not an error.
func parseRequest(frame []byte) (request, error) {
	if len(frame) < 8 {
		return request{}, fmt.Errorf("%w: %d bytes is too short for a request header", errMalformed, len(frame))
	}
	r := request{
		key:           int16(binary.BigEndian.Uint16(frame)),
		version:       int16(binary.BigEndian.Uint16(frame[2:])),
		correlationID: int32(binary.BigEndian.Uint32(frame[4:])),
	}
	r.api = findAPI(r.key)
	r.supported = r.api != nil && r.version >= r.api.Min && r.version <= r.api.Max
	var err error
	r.clientID, r.body, err = wire.SkipString(frame[8:]) // the client ID is never a compact string
	if !r.supported {
		return r, nil // the header of an unknown request need not have a client ID
	}
	if err != nil {
		return r, err
	}
	if r.api.Flexible(r.version) {
		r.body, err = wire.SkipTags(r.body)
		if err != nil {
			return r, err
		}
	}
	r.cost, err = r.api.Request.Check(r.version, r.body, requestRules)
	return r, err
}

// decode decodes the request body.
func (r *request) decode() (kmsg.Request, error) {
	req := r.api.Key.Request()
	req.SetVersion(r.version)
	read := req.ReadFrom
	if u, ok := req.(interface{ UnsafeReadFrom([]byte) error }); ok && r.api.handle == nil {
		read = u.UnsafeReadFrom // the strings are not retained
	}
	if err := read(r.body); err != nil {
		return nil, fmt.Errorf("%w: %s version %d: %w", errMalformed, r.api.Key.Name(), r.version, err)
	}
	return req, nil
}

// first adds k to seen and reports whether it was new. Handlers use it to respond to duplicate
// entries once; otherwise a small request could produce an unbounded response.
func first[K comparable](seen map[K]struct{}, k K) bool {
	_, again := seen[k]
	seen[k] = struct{}{}
	return !again
}

// appendHeader appends a placeholder for the length prefix, and the response header.
func (r *request) appendHeader(dst []byte) []byte {
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.correlationID))
	if r.api.ResponseHeaderHasTags(r.version) {
		dst = append(dst, 0) // no tagged fields
	}
	return dst
}

// encode encodes a response as a frame. It returns nil if the response repeats a string of the request that is longer than the
// protocol allows. The connection is then closed, as Kafka does.
func (r *request) encode(resp kmsg.Response) net.Buffers { return r.encodeTo(nil, resp) }

// encodeTo is encode with a buffer, which it uses if the frame fits.
func (r *request) encodeTo(buf []byte, resp kmsg.Response) net.Buffers {
	resp.SetVersion(r.version)
	if r.throttle > 0 {
		if t, ok := resp.(kmsg.SetThrottleResponse); ok {
			t.SetThrottle(r.throttle)
		}
	}
	frame, err := wire.Append(r.appendHeader(buf[:0]), resp)
	if err != nil {
		return nil
	}
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return net.Buffers{frame}
}

// requestTimeout converts a client's timeout to a duration of at most 30 minutes.
func requestTimeout(millis int32) time.Duration {
	return min(max(time.Duration(millis)*time.Millisecond, 0), 30*time.Minute)
}

const (
	// frameBytesFirst is the initial size of a frame's buffer, which grows by a factor of
	// frameGrowth whenever it is full. After a connection has sent a larger frame, its buffers
	// start at that size, up to half of its address's budget: the first reservation cannot borrow,
	// and long requests may never leave the whole budget free.
	frameBytesFirst = 64 << 10
	frameGrowth     = 16
)

// frame is an undecoded request.
type frame struct {
	bytes  []byte
	pooled *bufpool.Buffer // backs bytes if pooled; return it only when bytes is known to be unreferenced
	held   int64           // bytes of the request budget
}

// grow increases the frame's capacity.
func (f *frame) grow(from *bufpool.Pool, capacity int64) {
	var to frame
	if capacity < pooledBytesMin {
		to.bytes = make([]byte, len(f.bytes), capacity)
	} else {
		to.pooled = from.GetLoose(int(capacity))
		to.bytes = to.pooled.Bytes[:len(f.bytes):capacity]
	}
	copy(to.bytes, f.bytes)
	f.pooled.Free()
	f.bytes, f.pooled = to.bytes, to.pooled
}

// awaitFrame waits for the first byte of the next request.
func (c *conn) awaitFrame(wait time.Duration) error {
	if err := c.net.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return err
	}
	err := c.in.wait()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return errIdle
	}
	return err
}

// readFrame reads the next request. The caller must release f.held, even on error.
func (c *conn) readFrame(wait time.Duration) (f frame, err error) {
	if err := c.awaitFrame(wait); err != nil {
		return f, err
	}
	if err := c.net.SetReadDeadline(time.Now().Add(c.server.limits.RequestTimeout)); err != nil {
		return f, err
	}
	var size [4]byte
	if err := c.in.full(size[:]); err != nil {
		return f, cutShort(err)
	}
	n := int64(int32(binary.BigEndian.Uint32(size[:])))
	if smallest, largest := c.frameSizes(); n < smallest || n > largest {
		return f, fmt.Errorf("%w: frame size %d is outside the range %d to %d (Limits.RequestBytes, --max-request-bytes; lower before authentication)", errMalformed, n, smallest, largest)
	}
	t := c.newTransfer(n, frameChunkTime, c.requests)
	t.strict = c.needsSASL()
	for size := min(n, max(frameBytesFirst, c.frameBytesMax)); int64(len(f.bytes)) < n; size = min(n, frameGrowth*size) {
		if !c.isFreeFrame(n) {
			if err := c.reserveRequest(&f, stepFrame, size-f.held, n-f.held); err != nil {
				return f, err
			}
		}
		f.grow(&c.server.memory, size)
		for len(f.bytes) < cap(f.bytes) {
			piece := f.bytes[len(f.bytes):min(cap(f.bytes), len(f.bytes)+chunkBytes)]
			if err := c.net.SetReadDeadline(t.deadline()); err != nil {
				return f, err
			}
			read, err := c.in.atLeast(piece, min(len(piece), progressBytes))
			if err != nil {
				return f, cutShort(err)
			}
			f.bytes = f.bytes[:len(f.bytes)+read]
		}
	}
	c.frameBytesMax = max(c.frameBytesMax, min(n, c.requests.addr.total/2))
	c.in.release() // the request may take a long time
	c.drain.begin(4 + n)
	c.server.meter.bytesIn.Add(4 + n)
	return f, nil
}

// reserveRequest waits up to Limits.RequestTimeout to add n or rest bytes to f.held; see budgetShare.extend.
func (c *conn) reserveRequest(f *frame, at step, n, rest int64) (err error) {
	switch {
	case n <= 0:
		return nil
	case f.held == 0:
		f.held, err = c.acquire(c.requests, n)
		return err
	case n > c.requests.addr.total:
		return fmt.Errorf("%w: %d bytes exceed the share of an address", errNoMemory, n)
	case c.requests.try(n):
		f.held += n
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.server.limits.RequestTimeout)
	defer cancel()
	more, err := c.requests.extend(ctx, at, n, rest)
	if err != nil {
		return fmt.Errorf("%w: %d bytes: %w", errNoMemory, n, err)
	}
	f.held += more
	return nil
}

// cutShort converts an EOF inside a frame to io.ErrUnexpectedEOF.
func cutShort(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// handle serves one request and releases its memory, possibly asynchronously. An error closes the
// connection.
func (c *conn) handle(f frame) (err error) {
	release := true
	defer func() {
		if release {
			c.requests.release(f.held)
		}
	}()
	if c.login.stage == stageAuthenticating && c.login.bare {
		return c.handleBare(f.bytes)
	}
	if c.isHandover(f.bytes) {
		return c.handOver(f.bytes)
	}
	begun := time.Now()
	r, err := parseRequest(f.bytes)
	if err != nil {
		return err
	}
	if c.client.ID != string(r.clientID) {
		c.client.ID = string(r.clientID)
	}
	if r.api == nil || !r.api.served(c.server) {
		c.logUnsupported(&r)
		return fmt.Errorf("%w: unsupported API key %d", errMalformed, r.key)
	}
	r.begun, c.serving = begun, r.api
	if r.api.Key != kmsg.Produce { // otherwise requests would pile up behind a slow append
		if err := c.pipeline.awaitResponses(c.ctx); err != nil {
			return err
		}
	}
	if !r.supported {
		if r.api.Key == kmsg.ApiVersions {
			r.version = 0 // every client can parse version 0
			return c.send(&r, &response{failed: true, build: func() net.Buffers { return r.encode(unsupportedVersions()) }})
		}
		c.logUnsupported(&r)
		return fmt.Errorf("%w: %s supports versions %d to %d, got %d", errMalformed, r.api.Key.Name(), r.api.Min, r.api.Max, r.version)
	}
	if rejection, err := c.admit(&r); err != nil {
		if rejection != nil {
			err = errors.Join(err, c.send(&r, &response{failed: true, build: func() net.Buffers { return r.encode(rejection) }}))
		}
		return err
	}
	if err := c.reserveRequest(&f, stepDecode, r.cost, r.cost); err != nil {
		return err
	}
	c.beginUse(&r)
	req, err := r.decode()
	if err != nil {
		return err
	}
	switch req := req.(type) {
	case *kmsg.ProduceRequest:
		if req.Version < produceVersionMin { // with acks=0, the client gets no error
			c.logUnsupported(&r)
		}
		release = false
		return c.produce(&r, req, f)
	case *kmsg.FetchRequest:
		return c.fetch(&r, req)
	}
	a, err := c.respond(&r, req)
	if err != nil {
		return err
	}
	if err := c.send(&r, a); err != nil {
		return err
	}
	return c.login.ended
}

// repeatableAPIs are the APIs with potentially large responses that are safe to rebuild. They
// change nothing, except that DescribeProducers can delete a stream, which may be repeated.
var repeatableAPIs = []kmsg.Key{kmsg.Metadata, kmsg.OffsetFetch, kmsg.DescribeGroups, kmsg.ListGroups, kmsg.DescribeACLs, kmsg.DescribeConfigs,
	kmsg.DescribeLogDirs, kmsg.DescribeProducers, kmsg.DescribeClientQuotas, kmsg.ConsumerGroupDescribe, kmsg.DescribeTopicPartitions, kmsg.DescribeUserSCRAMCredentials,
	kmsg.ShareGroupDescribe, kmsg.DescribeShareGroupOffsets}

// respond handles a request and returns the response, with memory reserved for it. The size is
// known only after encoding. If the response of a repeatable API must wait for memory, it is
// dropped and rebuilt afterwards, so that any number of waiters hold no memory.
func (c *conn) respond(r *request, req kmsg.Request) (*response, error) {
	held := int64(0)
	for {
		resp := r.api.handle(c.ctx, c, req)
		reserved := c.reserved > 0
		held, c.reserved = held+c.reserved, 0
		if c.ctx.Err() != nil {
			c.responses.release(held)
			return nil, c.ctx.Err() // the response would only reflect the cancellation
		}
		if resp == nil {
			c.responses.release(held)
			return nil, errLate
		}
		c.endUse(r)
		a := &response{failed: failed(r.api.Key, resp)}
		var buf []byte
		if c.records.bytes > 0 { // the frame is about as large, so it is pooled too
			pooled := c.server.memory.Get(c.records.bytes)
			buf, a.done = pooled.Bytes, pooled.Free
		}
		encoded := r.encodeTo(buf, resp)
		c.records.release()
		if encoded == nil {
			c.responses.release(held)
			return nil, fmt.Errorf("%w: response to %s: %w", errMalformed, r.api.Key.Name(), wire.ErrTooLong)
		}
		a.build = func() net.Buffers { return encoded }
		a.held = min(int64(len(encoded[0])), c.responses.addr.total)
		if held >= a.held {
			c.responses.release(held - a.held)
			return a, nil
		}
		if reserved {
			// Waiting for the rest could deadlock, and releasing first would let every waiter build a response.
			if !c.responses.try(a.held - held) {
				a.held = held
			}
			return a, nil
		}
		c.responses.release(held)
		var err error
		if !slices.Contains(repeatableAPIs, r.api.Key) {
			a.held, err = c.acquire(c.responses, a.held)
			return a, err
		}
		if c.responses.try(a.held) {
			return a, nil
		}
		held, err = c.acquire(c.responses, a.held)
		if err != nil {
			return nil, err
		}
		req, err = r.decode()
		if err != nil { // the handler may have modified req
			c.responses.release(held)
			return nil, err
		}
	}
}

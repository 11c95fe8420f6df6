package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

const (
	// negotiationBytesMax limits responses during connection setup. Kafka's ApiVersions response is
	// below 2 KiB.
	negotiationBytesMax = 64 << 10
	// frameBytesFirst is the initial buffer size for a response. The buffer grows by a factor of
	// frameGrowth whenever it is full.
	frameBytesFirst = 64 << 10
	frameGrowth     = 8
	// pieceBytes is how much of a request or response must cross the link within each Config.Timeout.
	pieceBytes = 128 << 10
)

// readFrame reads a response of at most limit bytes, checks its correlation ID, and returns the
// bytes that follow the ID. It allocates as bytes arrive, rather than trusting the declared length.
func (c *conn) readFrame(correlation int32, limit int) ([]byte, error) {
	var header [8]byte
	if _, err := io.ReadFull(c.in, header[:]); err != nil {
		return nil, unexpectedEOF(err)
	}
	n := int64(int32(binary.BigEndian.Uint32(header[:])))
	switch got := int32(binary.BigEndian.Uint32(header[4:])); {
	case n < 4:
		return nil, fmt.Errorf("%w: invalid response length %d", ErrMalformed, n)
	case got != correlation:
		return nil, fmt.Errorf("%w: response has correlation id %d, not %d", ErrMalformed, got, correlation)
	case n > int64(limit):
		return nil, fmt.Errorf("%w: %d bytes, the limit is %d", ErrResponseTooLarge, n, limit)
	}
	size := int(n) - 4
	body := make([]byte, 0, min(size, frameBytesFirst))
	for len(body) < size {
		if len(body) == cap(body) {
			body = append(make([]byte, 0, min(size, frameGrowth*cap(body))), body...)
		}
		piece := body[len(body):min(cap(body), len(body)+pieceBytes)]
		if err := c.net.SetReadDeadline(time.Now().Add(c.link.node.pool.cfg.Timeout)); err != nil {
			return nil, err
		}
		if _, err := io.ReadFull(c.in, piece); err != nil {
			return nil, unexpectedEOF(err)
		}
		body = body[:len(body)+len(piece)]
	}
	return body, nil
}

// unexpectedEOF converts io.EOF in the middle of a response to io.ErrUnexpectedEOF.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// decodedMax limits the memory that decoding a response may allocate, in addition to the raw bytes.
func (p *Pool) decodedMax() int64 { return max(decodedBytesMin, 4*int64(p.cfg.MaxResponseBytes)) }

// decodedBytesMin allows a response with many small elements to be decoded even if MaxResponseBytes
// is small.
const decodedBytesMin = 16 << 20

// appendRequest appends a frame that contains req, in the version set on req. After an error it returns dst.
func appendRequest(dst []byte, req kmsg.Request, correlation int32, clientID string) ([]byte, error) {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.BigEndian.AppendUint16(dst, uint16(req.Key()))
	dst = binary.BigEndian.AppendUint16(dst, uint16(req.GetVersion()))
	dst = binary.BigEndian.AppendUint32(dst, uint32(correlation))
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(clientID)))
	dst = append(dst, clientID...)
	if req.IsFlexible() {
		dst = append(dst, 0) // no tagged fields
	}
	dst, err := wire.Append(dst, req)
	if err != nil {
		return dst[:start], fmt.Errorf("%w: %s: %w", ErrInvalidRequest, kmsg.NameForKey(req.Key()), err)
	}
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst, nil
}

// decode decodes the bytes after the correlation ID. The response's byte slices alias b.
func decode(a *api, version int16, b []byte, limit int64) (kmsg.Response, error) {
	var err error
	if a.ResponseHeaderHasTags(version) { // the header has tagged fields
		b, err = wire.SkipTags(b)
		if err != nil {
			return nil, fmt.Errorf("response to %s version %d: %w", a.Key.Name(), version, err)
		}
	}
	if _, err := a.Response.Check(version, b, wire.Rules{Limit: limit}); err != nil {
		return nil, fmt.Errorf("response to %s version %d: %w", a.Key.Name(), version, err)
	}
	resp := kmsg.ResponseForKey(int16(a.Key))
	resp.SetVersion(version)
	if err := resp.ReadFrom(b); err != nil {
		return nil, fmt.Errorf("%w: response to %s version %d: %w", ErrMalformed, a.Key.Name(), version, err)
	}
	return resp, nil
}

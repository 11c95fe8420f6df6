package kafka

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/leatlog/leat/internal/bufpool"
)

const (
	// frameBytesFirst is the initial size of a frame's buffer, which grows by a factor of
	// frameGrowth whenever it is full. After a connection has sent a larger frame, its buffers
	// start at that size.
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

// readFrame reads the next request. The caller must release f.held, even on error.
func (c *conn) readFrame(wait time.Duration) (f frame, err error) {
	if err := c.net.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return f, err
	}
	if err := c.in.wait(); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = errIdle
		}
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
		return f, fmt.Errorf("%w: frame size %d is outside the range %d to %d (Limits.RequestBytes; lower before authentication)", errMalformed, n, smallest, largest)
	}
	end := c.transferDeadline(n, frameChunkTime)
	for size := min(n, max(frameBytesFirst, c.frameBytesMax)); int64(len(f.bytes)) < n; size = min(n, frameGrowth*size) {
		more, err := c.acquire(c.requests, size-int64(cap(f.bytes)))
		if err != nil {
			return f, err
		}
		f.held += more
		f.grow(&c.server.memory, size)
		for len(f.bytes) < cap(f.bytes) {
			piece := f.bytes[len(f.bytes):min(cap(f.bytes), len(f.bytes)+chunkBytes)]
			if err := c.net.SetReadDeadline(c.chunkDeadline(end)); err != nil {
				return f, err
			}
			if err := c.in.full(piece); err != nil {
				return f, cutShort(err)
			}
			f.bytes = f.bytes[:len(f.bytes)+len(piece)]
		}
	}
	c.frameBytesMax = max(c.frameBytesMax, n)
	c.in.release() // the request may take a long time
	c.server.meter.bytesIn.Add(4 + n)
	return f, nil
}

// cutShort converts an EOF inside a frame to io.ErrUnexpectedEOF.
func cutShort(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

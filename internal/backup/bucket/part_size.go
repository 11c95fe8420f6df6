package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// ThinObjectBytes is the lowest limit of an object, and takes 16 s at 64 kbit/s.
	ThinObjectBytes = 128 << 10
	// An object counts as too large for its link if an attempt breaks after sending for sendTimeMin. Socket buffers can take
	// a whole object at once, so an attempt that fails after bufferedTimeMin counts too.
	sendTimeMin, bufferedTimeMin = time.Second, 20 * time.Second
	// A part takes one share of the bytes that the link carries between breaks. Those of a broken attempt count half, because
	// some were only buffered.
	partShares = 4
)

// ErrTooLarge is returned by PartSize.Create for an object that the caller should divide.
var ErrTooLarge = errors.New("the link breaks before the object is uploaded")

// PartSize limits the objects into which a caller divides its data, once an upload has broken. Each break wastes up to one
// part, and each part lengthens manifests and listings. The zero value has no limit, and is safe for concurrent use.
type PartSize struct {
	mu      sync.Mutex
	bytes   int64 // 0 for no limit
	carried int64 // since the last break
}

// Next returns how many of the remaining bytes the next object takes.
func (p *PartSize) Next(rest int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bytes == 0 {
		return rest
	}
	return min(rest, max(p.bytes, p.carried/partShares))
}

// Create is Bucket.Create with retries. It returns ErrTooLarge after a break, which has changed the size.
func (p *PartSize) Create(ctx context.Context, b Bucket, name string, r io.ReaderAt, size int64) error {
	var broken error
	err := Retry(ctx, func() error {
		body := NewSentReader(r)
		err := b.Create(ctx, name, body, size)
		p.mu.Lock()
		defer p.mu.Unlock()
		if err == nil {
			p.carried += size
		}
		if err == nil || IsPermanent(err) || ctx.Err() != nil || size <= ThinObjectBytes || !body.Broke(size) {
			return err
		}
		broken = fmt.Errorf("%w: %w", ErrTooLarge, err)
		p.bytes, p.carried = max(ThinObjectBytes, (p.carried+body.end.Load()/2)/partShares), 0
		return nil
	})
	return cmp.Or(broken, err)
}

// SentReader records how far an attempt has read it.
type SentReader struct {
	io.ReaderAt
	began time.Time
	end   atomic.Int64
	slow  atomic.Bool // it was still being read after sendTimeMin
}

// NewSentReader returns the source for an attempt that begins now.
func NewSentReader(r io.ReaderAt) *SentReader { return &SentReader{ReaderAt: r, began: time.Now()} }

// ReadAt implements io.ReaderAt.
func (s *SentReader) ReadAt(b []byte, at int64) (int, error) {
	n, err := s.ReaderAt.ReadAt(b, at)
	s.end.Store(at + int64(n))
	s.slow.Store(time.Since(s.began) >= sendTimeMin)
	return n, err
}

// Broke reports whether a failed attempt was in transit, and not rejected or unable to connect.
func (s *SentReader) Broke(size int64) bool {
	end := s.end.Load()
	return s.slow.Load() && end < size || end > 0 && time.Since(s.began) >= bufferedTimeMin
}

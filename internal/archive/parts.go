package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/bucket"
)

// A bucket cannot continue a broken upload. On a link that breaks before a file is across, the file is therefore stored
// in parts, each an object of its own.

const (
	// An object counts as too large for its link if an attempt breaks after sending for sendTimeMin. Socket buffers can take
	// a whole object at once, so an attempt that fails after bufferedTimeMin counts too.
	sendTimeMin, bufferedTimeMin = time.Second, 20 * time.Second
	// partShare divides the bytes that such an attempt has sent, some of which were only buffered.
	partShare = 8
	// Parts that take less than partTimeMin grow by partShare. From partBytesMax on, files are whole again.
	partTimeMin, partBytesMax = time.Second, 64 << 20
)

var errTooLarge = errors.New("the link breaks before the object is uploaded")

// partSize is the size of the parts of new files, or 0 if they have none. It is safe for concurrent use.
type partSize struct{ atomic.Int64 }

// create is Bucket.Create with retries. It returns errTooLarge after it has lowered the size.
func (p *partSize) create(ctx context.Context, b bucket.Bucket, name string, r io.ReaderAt, size int64) error {
	var broken error
	err := bucket.Retry(ctx, func() error {
		body := &sentReader{ReaderAt: r, began: time.Now()}
		err := b.Create(ctx, name, body, size)
		if err == nil || bucket.IsPermanent(err) || ctx.Err() != nil || size <= thinObjectBytes || !body.broke(size) {
			return err
		}
		broken = errTooLarge
		p.Store(max(thinObjectBytes, int64(1)<<bits.Len64(uint64(body.end.Load()))/2/partShare))
		return nil
	})
	return cmp.Or(broken, err)
}

// observe takes the mean time in which parts of a size were uploaded.
func (p *partSize) observe(size int64, took time.Duration) {
	if took < partTimeMin {
		next := size * partShare
		if next >= partBytesMax {
			next = 0
		}
		p.CompareAndSwap(size, next)
	}
}

// sentReader records how far an attempt has read it.
type sentReader struct {
	io.ReaderAt
	began time.Time
	end   atomic.Int64
	slow  atomic.Bool // it was still being read after sendTimeMin
}

func (s *sentReader) ReadAt(b []byte, at int64) (int, error) {
	n, err := s.ReaderAt.ReadAt(b, at)
	s.end.Store(at + int64(n))
	s.slow.Store(time.Since(s.began) >= sendTimeMin)
	return n, err
}

// broke reports whether a failed attempt was in transit, and not rejected or unable to connect.
func (s *sentReader) broke(size int64) bool {
	end := s.end.Load()
	return s.slow.Load() && end < size || end > 0 && time.Since(s.began) >= bufferedTimeMin
}

// leftPartSize returns the size of the parts that an object is the first of, given its file.suffix, or 0.
func leftPartSize(suffix string) (size int64) {
	_, _ = fmt.Sscanf(suffix[len(withoutSum(suffix)):], "0_%d_", &size) // any other suffix leaves 0
	return size
}

// objects returns the parts of a file, or else the file.
func (f *file) objects() []file {
	if len(f.Parts) > 0 {
		return f.Parts
	}
	return []file{*f}
}

// objectAt returns the object that has a byte of the file. ok is false if the parts lack it.
func (f *file) objectAt(offset int64) (_ file, ok bool) {
	for _, o := range f.objects() {
		if o.At <= offset && offset < o.At+o.Size {
			return o, true
		}
	}
	return file{}, false
}

// objects returns those of all files.
func (m *manifest) objects() (all []file) {
	for i := range m.Files {
		all = append(all, m.Files[i].objects()...)
	}
	return all
}

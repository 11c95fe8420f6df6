package archive

import (
	"context"
	"errors"
	"io"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/bucket"
)

// A bucket cannot continue a broken upload. On a link that breaks before a file is across, the file is therefore stored
// in parts, each an object of its own.

const (
	// An upload counts as too large for its link once breaksMax attempts have failed after sending for breakMin.
	breaksMax, breakMin = 2, 20 * time.Second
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
	breaks := 0
	err := bucket.Retry(ctx, func() error {
		body, began := &sentReader{ReaderAt: r}, time.Now()
		err := b.Create(ctx, name, body, size)
		if sent := body.end.Load(); err != nil && !bucket.IsPermanent(err) && ctx.Err() == nil && sent > 0 && time.Since(began) >= breakMin && size > thinObjectBytes {
			if breaks++; breaks == breaksMax {
				p.Store(max(thinObjectBytes, int64(1)<<bits.Len64(uint64(sent))/2/partShare)) // a power of two, so that a later run can reuse parts
				return nil
			}
		}
		return err
	})
	if breaks == breaksMax {
		return errTooLarge
	}
	return err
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

// sentReader records how far it has been read.
type sentReader struct {
	io.ReaderAt
	end atomic.Int64
}

func (s *sentReader) ReadAt(b []byte, at int64) (int, error) {
	n, err := s.ReaderAt.ReadAt(b, at)
	s.end.Store(at + int64(n))
	return n, err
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

package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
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
	// A part takes one share of the bytes that the link carries between breaks. Those of a broken attempt count half, because
	// some were only buffered.
	partShares = 4
)

var errTooLarge = errors.New("the link breaks before the object is uploaded")

// partSize limits the objects of files, once an upload has broken. Each break wastes up to one part, and each part lengthens
// all manifests and listings while its file exists. It is safe for concurrent use.
type partSize struct {
	mu      sync.Mutex
	bytes   int64 // 0 for no limit
	carried int64 // since the last break
}

// next returns how many of the remaining bytes of a file its next object takes.
func (p *partSize) next(rest int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bytes == 0 {
		return rest
	}
	return min(rest, max(p.bytes, p.carried/partShares))
}

// create is Bucket.Create with retries. It returns errTooLarge after a break, which has changed the size.
func (p *partSize) create(ctx context.Context, b bucket.Bucket, name string, r io.ReaderAt, size int64) error {
	var broken error
	err := bucket.Retry(ctx, func() error {
		body := &sentReader{ReaderAt: r, began: time.Now()}
		err := b.Create(ctx, name, body, size)
		p.mu.Lock()
		defer p.mu.Unlock()
		if err == nil {
			p.carried += size
		}
		if err == nil || bucket.IsPermanent(err) || ctx.Err() != nil || size <= thinObjectBytes || !body.broke(size) {
			return err
		}
		broken = errTooLarge
		p.bytes, p.carried = max(thinObjectBytes, (p.carried+body.end.Load()/2)/partShares), 0
		return nil
	})
	return cmp.Or(broken, err)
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

// partStart is an offset in a file, which it names by withoutSum.
type partStart struct {
	file string
	at   int64
}

// parsePart parses the file.suffix of a part.
func parsePart(suffix string) (start partStart, size int64, ok bool) {
	start.file = withoutSum(suffix)
	_, err := fmt.Sscanf(suffix[len(start.file):], "%d_%d_", &start.at, &size)
	return start, size, err == nil && size > 0
}

// storedPart is the size, checksum, epoch and copy of a part. A manifest can have thousands, and crosses the same link.
type storedPart [4]int64

// part returns a range of a file, without an object.
func (f *file) part(at, size int64) file {
	return file{fileKey: fileKey{Path: f.Path, Size: size}, at: at, of: f.Size}
}

func (f *file) addPart(p *file) {
	f.Parts = append(f.Parts, storedPart{p.Size, int64(p.Sum), int64(p.Epoch), int64(p.Copy)})
}

// objects returns the parts of a file, or else the file.
func (f *file) objects() []file {
	if len(f.Parts) == 0 {
		return []file{*f}
	}
	parts, at := make([]file, len(f.Parts)), int64(0)
	for i, stored := range f.Parts {
		p := f.part(at, stored[0])
		p.Sum, p.Epoch, p.Copy = uint32(stored[1]), uint64(stored[2]), int(stored[3])
		parts[i], at = p, at+p.Size
	}
	return parts
}

// objectAt returns the object that has a byte of the file. ok is false if the parts lack it.
func (f *file) objectAt(offset int64) (_ file, ok bool) {
	for _, o := range f.objects() {
		if o.at <= offset && offset < o.at+o.Size {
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

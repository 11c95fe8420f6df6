package cryptfs

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The layout of a header. The magic begins with a zero byte, so that no file looks like text.
const (
	fileMagic   = "\x00leaten1"
	indexAt     = 8
	writerAt    = 16
	writerBytes = 16
	checkAt     = 48
	headerBytes = 64
)

// ErrOverwrite rejects a write that might use a part of a key stream twice. It means a bug in the caller.
var ErrOverwrite = errors.New("an encrypted file cannot be changed in place, or continued after a restart")

// stream is the key stream of a file.
type stream struct {
	block cipher.Block
	own   bool // this FS has begun it
}

// newStream returns the stream of a header whose index is valid, and the check that the header must have.
func (c *FS) newStream(header []byte) (_ *stream, check []byte) {
	dataKey := c.dataKeys[binary.BigEndian.Uint64(header[indexAt:])*keyBytes:][:keyBytes]
	derived := derive(dataKey, header[:checkAt], "leat file key", keyBytes+headerBytes-checkAt)
	return &stream{must(aes.NewCipher(derived[:keyBytes])), bytes.HasPrefix(header[writerAt:], c.id)}, derived[keyBytes:]
}

// xor encrypts or decrypts the bytes at an offset of the contents.
func (s *stream) xor(dst, src []byte, at int64) {
	var counter [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(at/aes.BlockSize))
	ctr := cipher.NewCTR(s.block, counter[:])
	skipped := counter[:at%aes.BlockSize] // NewCTR has copied the counter
	ctr.XORKeyStream(skipped, skipped)
	ctr.XORKeyStream(dst, src)
}

// file is a file of an FS. ReadAt is safe for concurrent use, also with one writer. Preallocate, Prefetch and SyncTo get
// their offsets unchanged, because those are only hints.
type file struct {
	vfs.File
	fs     *FS
	name   string
	stream atomic.Pointer[stream] // nil until a valid header is read or begun

	read       int64  // the position of Read
	written    int64  // the position of Write
	sequential bool   // Write has been called
	writing    bool   // Write or WriteAt has been called
	end        int64  // an own stream is unused from here on
	header     []byte // the part of a new header that is not written yet
}

func (f *file) Stat() (vfs.FileInfo, error) { return withoutHeader(f.File.Stat()) }

// loadStream returns nil if the file has no valid header.
func (f *file) loadStream() (*stream, error) {
	if s := f.stream.Load(); s != nil {
		return s, nil
	}
	header := make([]byte, headerBytes)
	_, err := f.File.ReadAt(header, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if binary.BigEndian.Uint64(header[indexAt:]) >= uint64(len(f.fs.dataKeys)/keyBytes) {
		return nil, nil
	}
	s, check := f.fs.newStream(header)
	if !bytes.Equal(check, header[checkAt:]) {
		return nil, nil
	}
	f.stream.CompareAndSwap(nil, s) // a stream that Write has begun meanwhile is newer
	return f.stream.Load(), nil
}

func (f *file) ReadAt(p []byte, at int64) (int, error) {
	if at < 0 {
		return 0, &fs.PathError{Op: "read", Path: f.name, Err: fs.ErrInvalid}
	}
	s, err := f.loadStream()
	if err != nil {
		return 0, err
	}
	n, err := f.File.ReadAt(p, headerBytes+at)
	if s == nil {
		clear(p[:n])
	} else {
		s.xor(p[:n], p[:n], at)
	}
	return n, err
}

func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.read)
	f.read += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// begin starts a new stream. The next write stores its header.
func (f *file) begin() error {
	if len(f.fs.dataKeys) == 0 { // a read-only Open of an empty directory
		return &fs.PathError{Op: "write", Path: f.name, Err: ErrKey}
	}
	newest := uint64(len(f.fs.dataKeys)/keyBytes - 1)
	header := slices.Concat(binary.BigEndian.AppendUint64([]byte(fileMagic), newest), f.fs.id, random(checkAt-writerAt-writerBytes))
	s, check := f.fs.newStream(header)
	f.stream.Store(s)
	f.header, f.end, f.writing = append(header, check...), 0, true
	return nil
}

// Write replaces the contents from the start of the file.
func (f *file) Write(p []byte) (int, error) {
	if !f.sequential {
		if err := f.begin(); err != nil {
			return 0, err
		}
		f.sequential = true
	}
	n, err := f.write(p, f.written, func(b []byte, _ int64) (int, error) { return f.File.Write(b) })
	f.written += int64(n)
	return n, err
}

// WriteAt returns ErrOverwrite if it would change bytes, or add any to a file that another FS has begun.
func (f *file) WriteAt(p []byte, at int64) (int, error) {
	if at < 0 {
		return 0, &fs.PathError{Op: "write", Path: f.name, Err: fs.ErrInvalid}
	}
	if !f.writing {
		if err := f.beginOrContinue(); err != nil {
			return 0, err
		}
	}
	return f.write(p, at, f.File.WriteAt)
}

func (f *file) beginOrContinue() error {
	info, err := f.File.Stat()
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return f.begin()
	}
	s, err := f.loadStream()
	if err != nil {
		return err
	}
	if s == nil {
		return &fs.PathError{Op: "write", Path: f.name, Err: ErrOverwrite}
	}
	f.end, f.writing = info.Size()-headerBytes, true
	return nil
}

// A write encrypts into a buffer, because its argument must stay unchanged: readers share the batches that the value log
// writes, and a write is repeated after ENOSPC.
const bufferBytes = 256 << 10

var buffers = sync.Pool{New: func() any { return new([bufferBytes]byte) }}

// write encrypts p for an offset of the contents, and passes it to out with its offset in the stored file.
func (f *file) write(p []byte, at int64, out func([]byte, int64) (int, error)) (written int, err error) {
	if len(f.header) > 0 {
		n, err := out(bytes.Clone(f.header), int64(headerBytes-len(f.header)))
		f.header = f.header[n:]
		if err != nil {
			return 0, err
		}
	}
	buf := buffers.Get().(*[bufferBytes]byte)
	defer buffers.Put(buf)
	for s := f.stream.Load(); written < len(p); {
		b := buf[:min(len(buf), len(p)-written)]
		s.xor(b, p[written:written+len(b)], at)
		if err := f.checkWrite(s, b, at); err != nil {
			return written, err
		}
		n, err := out(b, headerBytes+at)
		written, at = written+n, at+int64(n)
		f.end = max(f.end, at)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// checkWrite returns ErrOverwrite unless the encrypted bytes b may be stored at an offset. It guards against bugs, and can
// miss a change of very few bytes, because an encrypted byte that is zero looks like a gap.
func (f *file) checkWrite(s *stream, b []byte, at int64) error {
	if s.own && at >= f.end {
		return nil
	}
	stored := make([]byte, len(b))
	n, err := f.File.ReadAt(stored, headerBytes+at)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	for i := range b {
		repeats := i < n && stored[i] == b[i]
		fillsGap := s.own && stored[i] == 0 // a gap is not encrypted
		if !repeats && !fillsGap {
			return &fs.PathError{Op: "write", Path: f.name, Err: ErrOverwrite}
		}
	}
	return nil
}

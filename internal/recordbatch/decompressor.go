package recordbatch

import (
	"bytes"
	"errors"
	"io"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/pierrec/lz4/v4"
)

// DefaultMaxDecompressedBytes is the default limit on the decompressed size of a batch.
const DefaultMaxDecompressedBytes = 64 << 20

// minUnpackBytes is a Decompressor's minimum allocation.
const minUnpackBytes = 4 << 10

// Decompressor decompresses the records of batches into a reusable buffer of bounded size. The
// limit of the zero value is DefaultMaxDecompressedBytes. It is not safe for concurrent use.
type Decompressor struct {
	limit int // 0 for the default
	buf   []byte
	in    bytes.Reader
	gzip  *gzip.Reader
	lz4   lz4Reader
	zstd  zstdDecoder
}

// NewDecompressor returns a Decompressor whose output is limited to maxBytes. A limit of 0 or less
// selects DefaultMaxDecompressedBytes.
func NewDecompressor(maxBytes int) *Decompressor {
	return &Decompressor{limit: max(maxBytes, 0)}
}

// MaxBytes returns the limit on the decompressed size of a batch.
func (d *Decompressor) MaxBytes() int {
	if d.limit <= 0 {
		return DefaultMaxDecompressedBytes
	}
	return d.limit
}

// Detach transfers ownership of the last result of Decompress to the caller. The Decompressor
// allocates a new buffer for the next batch.
func (d *Decompressor) Detach() { d.buf = nil }

// Decompress decompresses src, the records of a batch. The result is valid until d is used again,
// unless Detach is called. src is not retained, and is returned unchanged for codec None.
//
// The error is a *DecompressedTooLargeError if the output exceeds MaxBytes, a *CorruptError for
// malformed input, or a *CodecError.
func (d *Decompressor) Decompress(codec Codec, src []byte) ([]byte, error) {
	var out []byte
	var err error
	switch codec {
	case None:
		return src, nil
	case Gzip:
		out, err = d.unpackGzip(src)
	case Snappy:
		out, err = d.unpackSnappy(src)
	case LZ4:
		out, err = d.unpackLZ4(src)
	case Zstd:
		out, err = d.unpackZstd(src)
	default:
		return nil, &CodecError{Codec: codec}
	}
	d.in.Reset(nil)
	if err == nil {
		return out, nil
	}
	if errors.Is(err, errOverLimit) {
		return nil, &DecompressedTooLargeError{Codec: codec, Limit: d.MaxBytes()}
	}
	return nil, &CorruptError{Record: NoRecord, Reason: codec.String() + " data is malformed", Err: err}
}

// errOverLimit is returned by the unpack methods when the output exceeds the limit.
var errOverLimit = errors.New("over the limit")

func (d *Decompressor) unpackGzip(src []byte) ([]byte, error) {
	d.in.Reset(src)
	if d.gzip == nil {
		r, err := gzip.NewReader(&d.in)
		if err != nil {
			return nil, noEOF(err)
		}
		d.gzip = r
	} else if err := d.gzip.Reset(&d.in); err != nil {
		return nil, noEOF(err)
	}
	return d.readAll(d.gzip, len(src))
}

func (d *Decompressor) unpackLZ4(src []byte) ([]byte, error) {
	d.in.Reset(src)
	r := d.lz4
	switch {
	case !isKafkaLZ4(src):
		// A reader keeps its dictionary across Reset, so a frame with linked blocks could see the
		// bytes of an earlier batch.
		r = lz4.NewReader(&d.in)
	case r == nil:
		r = lz4.NewReader(&d.in)
		d.lz4 = r
	default:
		r.Reset(&d.in)
	}
	out, err := d.readAll(r, len(src))
	if err == nil && d.in.Len() > 0 {
		err = errors.New("trailing bytes after the frame")
	}
	return out, err
}

// readAll reads r to EOF. The buffer grows only with the actual output.
func (d *Decompressor) readAll(r io.Reader, packed int) ([]byte, error) {
	limit := d.MaxBytes()
	buf := d.buffer(int(min(4*int64(packed), int64(limit))))
	for {
		if len(buf) == cap(buf) {
			if len(buf) >= limit {
				// The buffer is at the limit, so r must be at EOF.
				var one [1]byte
				switch n, err := r.Read(one[:]); {
				case n > 0:
					return nil, errOverLimit
				case err == io.EOF:
					return buf, nil
				case err != nil:
					return nil, err
				}
				continue
			}
			buf = slices.Grow(buf, min(cap(buf), limit-len(buf)))
			d.buf = buf
		}
		n, err := r.Read(buf[len(buf):min(cap(buf), max(limit, len(buf)+1))])
		buf = buf[:len(buf)+n]
		if len(buf) > limit {
			return nil, errOverLimit
		}
		if err == io.EOF {
			return buf, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func (d *Decompressor) unpackSnappy(src []byte) ([]byte, error) {
	if blocks, ok := cutXerial(src); ok {
		return d.unpackXerial(blocks)
	}
	return d.appendSnappy(d.buffer(0), src)
}

// appendSnappy decompresses a snappy block and appends the result to dst.
func (d *Decompressor) appendSnappy(dst, src []byte) ([]byte, error) {
	n, err := s2.DecodedLen(src)
	if errors.Is(err, s2.ErrTooLarge) { // for a 32-bit int
		return nil, errOverLimit
	}
	if err != nil {
		return nil, err
	}
	if n > d.MaxBytes()-len(dst) {
		return nil, errOverLimit
	}
	// Three input bytes copy at most 64 output bytes. Reject a larger declared length before
	// allocating.
	if int64(n) > 22*int64(len(src))+64 {
		return nil, errors.New("declared length exceeds snappy's maximum compression ratio")
	}
	at := len(dst)
	dst = slices.Grow(dst, n)[:at+n]
	d.buf = dst
	if n == 0 && len(src) == 1 {
		return dst, nil
	}
	if _, err := s2.Decode(dst[at:], src); err != nil {
		return nil, err
	}
	return dst, nil
}

// buffer returns the empty buffer, with a capacity of at least n.
func (d *Decompressor) buffer(n int) []byte {
	n = max(n, min(minUnpackBytes, d.MaxBytes()))
	if cap(d.buf) < n {
		d.buf = make([]byte, 0, n)
	}
	return d.buf[:0]
}

// noEOF converts io.EOF to io.ErrUnexpectedEOF.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

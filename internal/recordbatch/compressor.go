package recordbatch

import (
	"bytes"
	"fmt"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Compressor reuses codec state, which is expensive to create, across batches. The zero value is
// ready to use. It is not safe for concurrent use: each concurrent compression needs its own.
type Compressor struct {
	out       bytes.Buffer // refers to a caller's buffer only during compress
	gzip      *gzip.Writer
	gzipLevel int
	lz4       lz4Writer
	lz4Level  int
	zstd      zstdEncoder
	zstdLevel int
}

// The fields of Compressor and Decompressor have these interfaces instead of the libraries' types, whose generic code
// every package that names a batch would compile again; see package store/kv.
type (
	lz4Writer interface {
		io.WriteCloser
		Reset(io.Writer)
	}
	lz4Reader interface {
		io.Reader
		Reset(io.Reader)
	}
	zstdEncoder interface {
		EncodeAll(src, dst []byte) []byte
	}
	zstdDecoder interface {
		DecodeAll(src, dst []byte) ([]byte, error)
	}
)

// compress appends the compressed form of src to dst. It fails if the codec does not support the
// level.
func (c *Compressor) compress(dst, src []byte, codec Codec, level int) ([]byte, error) {
	switch codec {
	case Gzip:
		return c.compressGzip(dst, src, level)
	case Snappy:
		n := s2.MaxEncodedLen(len(src))
		if n < 0 {
			return nil, &TooLargeError{Size: len(src), Limit: maxBatchBytes}
		}
		at := len(dst)
		dst = append(dst, make([]byte, n)...)
		// Write a raw snappy block, as librdkafka and kgo do. Every client can read it, and it
		// decompresses in one call.
		return dst[:at+len(s2.EncodeSnappy(dst[at:], src))], nil
	case LZ4:
		return c.compressLZ4(dst, src, level)
	case Zstd:
		if c.zstd == nil || c.zstdLevel != level {
			l := zstd.SpeedDefault
			if level != 0 {
				l = zstd.EncoderLevelFromZstd(level)
			}
			enc, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(l), zstd.WithEncoderConcurrency(1),
				zstd.WithEncoderCRC(false), zstd.WithZeroFrames(true),
				zstd.WithWindowSize(1<<20)) // a batch of the default size; the default window keeps 16 MiB per encoder
			if err != nil {
				return nil, fmt.Errorf("recordbatch: zstd level %d: %w", level, err)
			}
			c.zstd, c.zstdLevel = enc, level
		}
		return c.zstd.EncodeAll(src, dst), nil
	}
	return nil, &CodecError{Codec: codec}
}

func (c *Compressor) compressGzip(dst, src []byte, level int) ([]byte, error) {
	c.out = *bytes.NewBuffer(dst)
	defer func() { c.out = bytes.Buffer{} }()
	if c.gzip == nil || c.gzipLevel != level {
		l := gzip.DefaultCompression
		if level != 0 {
			l = level
		}
		w, err := gzip.NewWriterLevel(&c.out, l)
		if err != nil {
			return nil, fmt.Errorf("recordbatch: gzip level %d: %w", level, err)
		}
		c.gzip, c.gzipLevel = w, level
	} else {
		c.gzip.Reset(&c.out)
	}
	if _, err := c.gzip.Write(src); err != nil {
		return nil, fmt.Errorf("recordbatch: gzip: %w", err)
	}
	if err := c.gzip.Close(); err != nil {
		return nil, fmt.Errorf("recordbatch: gzip: %w", err)
	}
	return c.out.Bytes(), nil
}

func (c *Compressor) compressLZ4(dst, src []byte, level int) ([]byte, error) {
	c.out = *bytes.NewBuffer(dst)
	defer func() { c.out = bytes.Buffer{} }()
	if c.lz4 == nil || c.lz4Level != level {
		if level < 0 || level > 9 {
			return nil, fmt.Errorf("recordbatch: lz4 level %d: not in 0 to 9", level)
		}
		l := lz4.Fast
		if level > 0 {
			l = lz4.CompressionLevel(1 << (8 + level))
		}
		w := lz4.NewWriter(&c.out)
		// Kafka's reader requires independent blocks (KIP-57). Use 64 KiB blocks.
		err := w.Apply(lz4.CompressionLevelOption(l), lz4.BlockSizeOption(lz4.Block64Kb),
			lz4.ChecksumOption(false), lz4.ConcurrencyOption(1))
		if err != nil {
			return nil, fmt.Errorf("recordbatch: lz4 level %d: %w", level, err)
		}
		c.lz4, c.lz4Level = w, level
	} else {
		c.lz4.Reset(&c.out)
	}
	if _, err := c.lz4.Write(src); err != nil {
		return nil, fmt.Errorf("recordbatch: lz4: %w", err)
	}
	if err := c.lz4.Close(); err != nil {
		return nil, fmt.Errorf("recordbatch: lz4: %w", err)
	}
	return c.out.Bytes(), nil
}

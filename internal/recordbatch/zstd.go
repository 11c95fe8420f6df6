package recordbatch

import (
	"errors"

	"github.com/klauspost/compress/zstd"
)

const (
	// zstdBlockMax is the maximum decompressed size of a zstd block.
	zstdBlockMax = 128 << 10
	// zstdWindowMax is the largest accepted window: 128 MiB, the default limit of the zstd tool. No
	// memory is allocated for the window.
	zstdWindowMax = 128 << 20
	// zstdSpare is extra output capacity that makes the decoder faster.
	zstdSpare = 16
)

var (
	errZstdTruncated = errors.New("truncated zstd frame")
	errZstdClaim     = errors.New("zstd frame declares more content than its blocks can hold")
)

func (d *Decompressor) unpackZstd(src []byte) ([]byte, error) {
	limit := d.MaxBytes()
	most, err := zstdBound(src, limit)
	if err != nil {
		return nil, err
	}
	if d.zstd == nil {
		// The buffer's capacity bounds the output. The memory limit also applies to the window,
		// which may be larger than the content.
		d.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxWindow(zstdWindowMax),
			zstd.WithDecoderMaxMemory(max(2*uint64(limit)+zstdSpare, zstdWindowMax)))
		if err != nil {
			return nil, err
		}
	}
	buf := d.buffer(min(most, limit) + zstdSpare)
	out, err := d.zstd.DecodeAll(src, buf)
	// The decoder has several errors for a block that does not fit. If the next block may not have
	// fit, assume that this was the cause.
	if len(out) > limit || (err != nil && most > limit && len(out)+zstdBlockMax > limit) {
		return nil, errOverLimit
	}
	if err != nil {
		return nil, noEOF(err)
	}
	return out, nil
}

// zstdBound scans the frames and blocks of src, and returns an upper bound on their decompressed
// size, capped at limit+1. It returns errOverLimit if a frame declares more than limit. A frame
// that declares more than its blocks can hold is also an error, so that a false size causes no
// allocation.
func zstdBound(src []byte, limit int) (most int, err error) {
	for len(src) > 0 {
		var h zstd.Header
		if err := h.Decode(src); err != nil {
			return 0, noEOF(err)
		}
		src = src[h.HeaderSize:]
		if h.Skippable {
			if uint64(h.SkippableSize) > uint64(len(src)) {
				return 0, errZstdTruncated
			}
			src = src[h.SkippableSize:]
			continue
		}
		var frame uint64
		frame, src, err = zstdBlocks(src)
		if err != nil {
			return 0, err
		}
		if h.HasCheckSum {
			if len(src) < 4 {
				return 0, errZstdTruncated
			}
			src = src[4:]
		}
		if h.HasFCS {
			if h.FrameContentSize > frame {
				return 0, errZstdClaim
			}
			frame = h.FrameContentSize
			if frame > uint64(limit-most) {
				return 0, errOverLimit
			}
		}
		if frame > uint64(limit-most) {
			return limit + 1, nil
		}
		most += int(frame)
	}
	return most, nil
}

// zstdBlocks returns an upper bound on the decompressed size of the blocks at the start of src, and
// the bytes after them.
func zstdBlocks(src []byte) (most uint64, rest []byte, err error) {
	for {
		if len(src) < 3 {
			return 0, nil, errZstdTruncated
		}
		h := int(src[0]) | int(src[1])<<8 | int(src[2])<<16
		src = src[3:]
		size := h >> 3
		packed := size
		switch h >> 1 & 3 {
		case 0: // raw
			most += uint64(size)
		case 1: // one byte, repeated
			most += uint64(size)
			packed = 1
		default:
			most += zstdBlockMax
		}
		if packed > len(src) {
			return 0, nil, errZstdTruncated
		}
		src = src[packed:]
		if h&1 != 0 {
			return most, src, nil
		}
	}
}

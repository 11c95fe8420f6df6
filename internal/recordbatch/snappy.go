package recordbatch

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// Kafka's Java clients wrap snappy in the framing of xerial's snappy-java:
//
//	| 0x82 "SNAPPY" 0x00 | version, int32 | compatible with, int32 |
//	then for each block | length, int32 | snappy block of that many bytes |
//
// Integers are big-endian, and both version fields are 1. Several streams may be concatenated.
const (
	xerialMagic      = "\x82SNAPPY\x00"
	xerialHeaderSize = len(xerialMagic) + 8
	// xerialVersion is the highest supported "compatible with" version.
	xerialVersion = 1
)

var errXerialTruncated = errors.New("truncated xerial frame")

// cutXerial strips a leading xerial header from b, and reports whether there was one.
func cutXerial(b []byte) ([]byte, bool) {
	if len(b) < xerialHeaderSize || !bytes.HasPrefix(b, []byte(xerialMagic)) {
		return b, false
	}
	if c := binary.BigEndian.Uint32(b[xerialHeaderSize-4:]); c > xerialVersion {
		return b, false
	}
	return b[xerialHeaderSize:], true
}

// unpackXerial decompresses the blocks of a xerial frame.
func (d *Decompressor) unpackXerial(b []byte) ([]byte, error) {
	out := d.buffer(0)
	for len(b) > 0 {
		if rest, ok := cutXerial(b); ok {
			b = rest
			continue
		}
		if len(b) < 4 {
			return nil, errXerialTruncated
		}
		n := binary.BigEndian.Uint32(b)
		b = b[4:]
		if uint64(n) > uint64(len(b)) {
			return nil, errXerialTruncated
		}
		var err error
		out, err = d.appendSnappy(out, b[:n])
		if err != nil {
			return nil, err
		}
		b = b[n:]
	}
	return out, nil
}

// snappyOnly reports whether the snappy block b is free of the S2 extension (a one-byte-offset copy
// with offset 0), which our decoder accepts but other clients' decoders do not. b must already have
// been decompressed successfully.
func snappyOnly(b []byte) bool {
	_, n := binary.Uvarint(b)
	if n <= 0 {
		return false
	}
	for b = b[n:]; len(b) > 0; {
		size := 1
		switch tag := b[0]; tag & 3 {
		case 0: // literal
			n := int(tag >> 2)
			if n >= 60 {
				// The next one to four bytes hold the length minus one.
				size += n - 59
				if len(b) < size {
					return false
				}
				n = 0
				for i := size - 1; i > 0; i-- {
					n = n<<8 | int(b[i])
				}
			}
			size += n + 1
		case 1: // copy, offset of 11 bits
			size = 2
			if len(b) < size || (tag>>5 == 0 && b[1] == 0) {
				return false
			}
		case 2: // copy, offset of 16 bits
			size = 3
		case 3: // copy, offset of 32 bits
			size = 5
		}
		if size > len(b) {
			return false
		}
		b = b[size:]
	}
	return true
}

// allSnappyOnly applies snappyOnly to every block of b, a raw block or xerial frame that Decompress
// has accepted.
func allSnappyOnly(b []byte) bool {
	b, framed := cutXerial(b)
	if !framed {
		return snappyOnly(b)
	}
	for len(b) > 0 {
		if rest, ok := cutXerial(b); ok {
			b = rest
			continue
		}
		n := binary.BigEndian.Uint32(b)
		b = b[4:]
		if !snappyOnly(b[:n]) {
			return false
		}
		b = b[n:]
	}
	return true
}

package recordbatch

import (
	"encoding/binary"
	"math"
)

// plainPrefixMax is the number of bytes that skipPlain may load at the start of a record, before it
// has checked the record's length: the attributes, four varints and one byte after them.
const plainPrefixMax = 1 + 4*3 + 1

// skipPlain is the fast path of validateRecords. It advances a new iterator over the leading plain
// records, and returns their number and largest timestamp. A plain record is well-formed, has its
// index as offset delta, a timestamp from lo to hi, a key if requireKeys is set, no headers, and no
// varint longer than three bytes. skipPlain rejects nothing: it leaves the first other record, and
// the last record, to Next.
func (it *Iterator) skipPlain(lo, hi int64, requireKeys bool) (n int, maxTS int64) {
	b := it.buf
	maxTS = math.MinInt64
	for ; n < int(it.left)-1 && len(b) >= plainPrefixMax; n++ {
		size, p := rawVarint(b, 0)
		end := p + int(size>>1)
		if size&1 != 0 || end > len(b)-4 {
			break
		}
		u, p := rawVarint(b, p+1)
		ts := it.baseTS + unzigzag(uint64(u))
		if u == longVarint || ts < lo || ts > hi {
			break
		}
		u, p = rawVarint(b, p)
		if uint64(u) != uint64(n)<<1 {
			break
		}
		// A length of -1, for null, is encoded as 1. Every other odd number is invalid.
		u, p = rawVarint(b, p)
		if u&1 != 0 && (u != 1 || requireKeys) {
			break
		}
		p += int(u >> 1)
		if p >= end {
			break
		}
		u, p = rawVarint(b, p)
		if u&1 != 0 && u != 1 || p+int(u>>1) != end-1 || b[end-1] != 0 {
			break
		}
		maxTS = max(maxTS, ts)
		b = b[end:]
	}
	it.pos, it.left = len(it.buf)-len(b), it.left-int32(n)
	return n, maxTS
}

// longVarint is what rawVarint returns for a varint longer than three bytes. It is odd, so it is
// neither a length nor an offset delta.
const longVarint = 1<<21 + 1

// rawVarint reads the varint at b[p:], where at least four bytes remain. It returns the value, still
// zigzag-encoded, and the index after it. It is written to be inlined.
func rawVarint(b []byte, p int) (uint32, int) {
	w := binary.LittleEndian.Uint32(b[p : p+4])
	switch {
	case w&0x80 == 0:
		return w & 0x7f, p + 1
	case w&0x8000 == 0:
		return w&0x7f | w>>1&0x3f80, p + 2
	case w&0x800000 == 0:
		return w&0x7f | w>>1&0x3f80 | w>>2&0x1fc000, p + 3
	}
	return longVarint, p
}

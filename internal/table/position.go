package table

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// ErrInvalidPosition is matched by the error for a Position that is malformed or does not fit the table.
var ErrInvalidPosition = errors.New("leat: invalid table position")

// Position is a point in the iteration of Table.Changes, from which a later iteration can resume. The zero value
// precedes the initial rows. A copy is not affected by the progress of the iteration.
type Position struct {
	topic engine.TopicID
	keys  uint64 // fingerprint of the key range

	// The cursors are those of base, overridden by moves in order. Successive positions share both
	// arrays, so that a change does not cost a copy of all cursors.
	base  []cursor
	moves []cursorMove

	scanning bool   // the initial rows are incomplete
	lastKey  string // of the initial rows so far, while scanning
}

// cursor is the part of a Position that concerns one partition.
type cursor struct {
	next base.Offset // the offset at which changes resume
	// seen is one more than the highest offset that was read, as a row or as a change, or 0. It exceeds
	// next while the initial rows are ahead of the changes.
	seen base.Offset
	sum  uint32 // recordChecksum of the record at seen-1
	// logStart is the log start offset before the initial rows were read. A higher one may have removed some of them.
	logStart base.Offset
}

// see notes that r was read.
func (c *cursor) see(r *engine.Record) {
	if r.Offset >= c.seen {
		c.seen, c.sum = r.Offset+1, recordChecksum(r)
	}
}

// recordChecksum is recordbatch.Checksum of a record.
func recordChecksum(r *engine.Record) uint32 {
	ms := int64(-1)
	if !r.Timestamp.IsZero() {
		ms = r.Timestamp.UnixMilli()
	}
	return recordbatch.Checksum(ms, r.Key, r.Value)
}

// fingerprint identifies the range in stored positions and must not change.
func fingerprint(k storetype.KeyRange) uint64 {
	h := fnv.New64a()
	fmt.Fprintf(h, "%x/%x/%t/%t", k.From, k.To, k.To == nil, k.Reverse)
	return h.Sum64()
}

type cursorMove struct {
	partition int32
	to        cursor
}

// cursorMovesMin is the least number of moves between two copies of the cursors.
const cursorMovesMin = 16

// move sets a partition's cursor in amortized constant time. It leaves earlier copies of p
// unchanged, provided that only the latest copy is moved.
func (p *Position) move(partition int32, to cursor) {
	if len(p.moves) == cap(p.moves) {
		p.base, p.moves = p.cursors(), make([]cursorMove, 0, max(cursorMovesMin, len(p.base)))
	}
	p.moves = append(p.moves, cursorMove{partition, to})
}

// cursors returns a copy of the cursors, indexed by partition.
func (p Position) cursors() []cursor {
	all := slices.Clone(p.base)
	for _, m := range p.moves {
		all[m.partition] = m.to
	}
	return all
}

// IsZero reports whether p is the zero position.
func (p Position) IsZero() bool { return len(p.base) == 0 }

// The text form of a Position is the unpadded URL-safe base64 of:
//
//	version   1 byte    1
//	flags     1 byte    bit 0: the initial rows are incomplete; bit 1: a log start offset is not 0
//	topic ID  16 bytes
//	range     8 bytes   fingerprint of the key range
//	uvarint   number of partitions, and for each: uvarint next, uvarint seen, uvarint sum,
//	          and uvarint log start offset                                 (flag bit 1)
//	last key  the remaining bytes                                          (flag bit 0)
//	CRC-32    4 bytes   IEEE, of all preceding bytes
const (
	positionVersion   = 1
	positionScanning  = 1 << 0
	positionTrimmed   = 1 << 1
	positionHeadBytes = 1 + 1 + 16 + 8
)

// MarshalText implements [encoding.TextMarshaler]. The text is safe in URLs, and empty for the zero
// position. The error is always nil.
func (p Position) MarshalText() ([]byte, error) {
	if p.IsZero() {
		return []byte{}, nil
	}
	b := []byte{positionVersion, 0}
	if p.scanning {
		b[1] = positionScanning
	}
	trimmed := slices.ContainsFunc(p.base, func(c cursor) bool { return c.logStart > 0 })
	if trimmed {
		b[1] |= positionTrimmed
	}
	b = binary.BigEndian.AppendUint64(append(b, p.topic[:]...), p.keys)
	b = binary.AppendUvarint(b, uint64(len(p.base)))
	for _, c := range p.cursors() {
		b = binary.AppendUvarint(b, uint64(c.next))
		b = binary.AppendUvarint(b, uint64(c.seen))
		b = binary.AppendUvarint(b, uint64(c.sum))
		if trimmed {
			b = binary.AppendUvarint(b, uint64(c.logStart))
		}
	}
	b = append(b, p.lastKey...)
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	return base64.RawURLEncoding.AppendEncode(nil, b), nil
}

// UnmarshalText implements [encoding.TextUnmarshaler]. Empty text is the zero position. An error
// matches ErrInvalidPosition and leaves p unchanged.
func (p *Position) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*p = Position{}
		return nil
	}
	b, err := base64.RawURLEncoding.AppendDecode(nil, text)
	end := len(b) - crc32.Size
	if err != nil || end < positionHeadBytes || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return errMalformedPosition
	}
	if b[0] != positionVersion || b[1]&^(positionScanning|positionTrimmed) != 0 {
		return fmt.Errorf("%w: format version %d with flags %#x is not supported by this version", ErrInvalidPosition, b[0], b[1])
	}
	out := Position{topic: engine.TopicID(b[2:]), keys: binary.BigEndian.Uint64(b[18:]), scanning: b[1]&positionScanning != 0}
	rest, bad := bytes.NewBuffer(b[positionHeadBytes:end]), false
	number := func(limit uint64) uint64 {
		n, err := binary.ReadUvarint(rest)
		if err != nil || n > limit {
			bad, n = true, 0
		}
		return n
	}
	out.base = make([]cursor, number(uint64(rest.Len())))
	for i := range out.base {
		out.base[i] = cursor{next: base.Offset(number(math.MaxInt64)), seen: base.Offset(number(math.MaxInt64)), sum: uint32(number(math.MaxUint32))}
		if b[1]&positionTrimmed != 0 {
			out.base[i].logStart = base.Offset(number(math.MaxInt64))
		}
	}
	out.lastKey = rest.String()
	if bad || out.IsZero() || !out.scanning && out.lastKey != "" {
		return errMalformedPosition
	}
	*p = out
	return nil
}

var errMalformedPosition = fmt.Errorf("%w: text is truncated, corrupt or not from TablePosition.MarshalText", ErrInvalidPosition)

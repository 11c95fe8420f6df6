package vlog

import (
	"encoding/binary"
	"hash/crc32"
)

// Ref is the location of a batch in the value log.
type Ref struct {
	File   uint64
	Offset uint32
	Size   uint32
	Head   uint32 // CRC-32C of the first headLen bytes
}

const (
	refVersion = 1
	// RefLen is the length of an encoded Ref, which is shorter than any batch.
	RefLen = 1 + 8 + 4 + 4 + 4
	// headLen is the length of the prefix that a batch's checksum does not cover: the checksum
	// field and everything before it.
	headLen = 21
)

// LostFile is the number of a file that never exists. A reference into it takes the place of a batch that a salvage
// could not read. Every version treats that batch like one in a missing file.
const LostFile = 0

func newRef(file uint64, offset int64, b []byte) Ref {
	return Ref{File: file, Offset: uint32(offset), Size: uint32(len(b)), Head: headSum(b)}
}

// Matches reports whether b begins like the referenced batch. The batch's checksum covers the rest.
func (r *Ref) Matches(b []byte) bool { return headSum(b) == r.Head }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func headSum(b []byte) uint32 { return crc32.Checksum(b[:min(len(b), headLen)], castagnoli) }

// Put encodes the reference into the first RefLen bytes of b.
func (r *Ref) Put(b []byte) {
	_ = b[RefLen-1]
	b[0] = refVersion
	binary.BigEndian.PutUint64(b[1:], r.File)
	binary.BigEndian.PutUint32(b[9:], r.Offset)
	binary.BigEndian.PutUint32(b[13:], r.Size)
	binary.BigEndian.PutUint32(b[17:], r.Head)
}

// DecodeRef decodes the value of a data key. ok is false if the value is a batch rather than a
// reference.
func DecodeRef(v []byte) (r Ref, ok bool) {
	if len(v) != RefLen || v[0] != refVersion {
		return r, false
	}
	return Ref{
		File:   binary.BigEndian.Uint64(v[1:]),
		Offset: binary.BigEndian.Uint32(v[9:]),
		Size:   binary.BigEndian.Uint32(v[13:]),
		Head:   binary.BigEndian.Uint32(v[17:]),
	}, true
}

package layout

import (
	"encoding/binary"

	"github.com/leatlog/leat/internal/base"
)

// Segment identifies an object in remote storage that holds consecutive batches of one partition.
type Segment struct {
	End  base.Offset // the offset after its last batch
	Hash uint64      // XXH64 of its contents
	Size uint32
}

// RemoteRef is the value of a data key whose batch is in a Segment.
//
//	2 | segment end 8 | segment hash 8 | segment size 4 | position 4 | size 4 | max timestamp 8
type RemoteRef struct {
	Segment        Segment
	Position, Size uint32 // of the batch in the segment
	MaxTimestamp   int64  // of the batch, so that retention needs no download
}

const (
	remoteRefVersion = 2 // 1 is a reference into the value log
	// remoteRefLen is shorter than any batch.
	remoteRefLen = 1 + 8 + 8 + 4 + 4 + 4 + 8
)

// Encode returns the stored form of r.
func (r *RemoteRef) Encode() []byte {
	be, b := binary.BigEndian, append(make([]byte, 0, remoteRefLen), remoteRefVersion)
	b = be.AppendUint32(be.AppendUint64(be.AppendUint64(b, uint64(r.Segment.End)), r.Segment.Hash), r.Segment.Size)
	return be.AppendUint64(be.AppendUint32(be.AppendUint32(b, r.Position), r.Size), uint64(r.MaxTimestamp))
}

// DecodeRemoteRef decodes the value of a data key. ok is false if it is not a valid RemoteRef.
func DecodeRemoteRef(v []byte) (r RemoteRef, ok bool) {
	if len(v) != remoteRefLen || v[0] != remoteRefVersion {
		return r, false
	}
	be := binary.BigEndian
	r = RemoteRef{Segment{base.Offset(be.Uint64(v[1:])), be.Uint64(v[9:]), be.Uint32(v[17:])}, be.Uint32(v[21:]), be.Uint32(v[25:]), int64(be.Uint64(v[29:]))}
	return r, uint64(r.Position)+uint64(r.Size) <= uint64(r.Segment.Size)
}

// TieredMark is the end of the prefix of a replica whose batches are all in remote storage.
//
//	1 | offset 8 | bytes total 8
type TieredMark struct {
	To         base.Offset
	BytesTotal uint64 // IndexEntry.BytesTotal of the last batch below To
}

const tieredMarkVersion = 1

// Encode returns the stored form of m.
func (m TieredMark) Encode() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{tieredMarkVersion}, uint64(m.To)), m.BytesTotal)
}

// DecodeTieredMark is the inverse of Encode.
func DecodeTieredMark(v []byte) (m TieredMark, ok bool) {
	if len(v) != 1+8+8 || v[0] != tieredMarkVersion {
		return m, false
	}
	return TieredMark{base.Offset(binary.BigEndian.Uint64(v[1:])), binary.BigEndian.Uint64(v[9:])}, true
}

package multiraft

import (
	"encoding/binary"
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// snapshotRef is a snapshot reference, which is all that dragonboat carries as a data shard's Raft
// snapshot. The shard's partitions precede it on the same connection and are staged in the
// receiver's store as they arrive, so they are written only once. dragonboat would write them to a
// file, fsync the file, and then have it imported.
//
//	| "leat shard ticket" | version u8 | shard u64 | applied index u64 | number u64 |
//
// number identifies the View within the sending process.
type snapshotRef struct {
	shard   base.ShardID
	applied base.RaftIndex
	number  uint64
}

const (
	snapshotRefMagic   = "leat shard ticket"
	snapshotRefVersion = 1
	snapshotRefBytes   = len(snapshotRefMagic) + 1 + 3*8
)

func (t *snapshotRef) append(b []byte) []byte {
	b = append(b, snapshotRefMagic...)
	b = append(b, snapshotRefVersion)
	b = binary.BigEndian.AppendUint64(b, uint64(t.shard))
	b = binary.BigEndian.AppendUint64(b, uint64(t.applied))
	return binary.BigEndian.AppendUint64(b, t.number)
}

// decodeSnapshotRef decodes the snapshot reference at the start of b.
func decodeSnapshotRef(b []byte) (t snapshotRef, err error) {
	if len(b) < snapshotRefBytes || string(b[:len(snapshotRefMagic)]) != snapshotRefMagic {
		return t, fmt.Errorf("%w: data shard's Raft snapshot is not a snapshot reference", ErrBadFrame)
	}
	d := newDecoder(b[len(snapshotRefMagic):snapshotRefBytes])
	if v := d.Uint8(); v != snapshotRefVersion {
		return t, fmt.Errorf("%w: snapshot reference has version %d, want %d", ErrBadFrame, v, snapshotRefVersion)
	}
	t.shard = base.ShardID(d.Uint64())
	t.applied = base.RaftIndex(d.Uint64())
	t.number = d.Uint64()
	return t, d.Finish()
}

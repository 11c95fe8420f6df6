package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"math/bits"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
)

const (
	raftEntryVersion    = 1
	raftEntryHasPayload = 1 << 0
)

var errRaftEntry = errors.New("malformed Raft log entry")

// castagnoli is the CRC-32C table. It is never modified.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// raftEntry is the stored form of a Raft log entry. The index is in the key.
type raftEntry struct {
	hasPayload  bool
	partition   base.PartitionID
	payloadSize int
	payloadCRC  uint32 // CRC-32C of the whole payload
	head        []byte
}

func uvarintLen(v uint64) int { return (bits.Len64(v|1) + 6) / 7 }

// size returns the encoded size.
func (e *raftEntry) size() int {
	n := 2 + len(e.head)
	if e.hasPayload {
		n += uvarintLen(uint64(e.partition)) + uvarintLen(uint64(e.payloadSize)) + 4
	}
	return n
}

func (e *raftEntry) appendTo(b []byte) []byte {
	if !e.hasPayload {
		return append(append(b, raftEntryVersion, 0), e.head...)
	}
	b = append(b, raftEntryVersion, raftEntryHasPayload)
	b = binary.AppendUvarint(b, uint64(e.partition))
	b = binary.AppendUvarint(b, uint64(e.payloadSize))
	b = binary.BigEndian.AppendUint32(b, e.payloadCRC)
	return append(b, e.head...)
}

// decode decodes b. e.head aliases b.
func (e *raftEntry) decode(b []byte) error {
	*e = raftEntry{}
	if len(b) < 2 || b[0] != raftEntryVersion || b[1]&^raftEntryHasPayload != 0 {
		return errRaftEntry
	}
	e.hasPayload = b[1]&raftEntryHasPayload != 0
	if !e.hasPayload {
		e.head = b[2:]
		return nil
	}
	d := binfmt.NewDecoder(b[2:])
	e.partition = base.PartitionID(d.Uvarint())
	e.payloadSize = int(d.UvarintUpTo(math.MaxInt32))
	e.payloadCRC, e.head = d.Uint32(), d.Rest()
	if d.Failed() || e.payloadSize == 0 {
		return errRaftEntry
	}
	return nil
}

const raftSnapshotVersion = 1

// encodeRaftSnapshot encodes a Raft snapshot record: the last index that the snapshot covers, and
// the caller's opaque metadata.
func encodeRaftSnapshot(index base.RaftIndex, meta []byte) []byte {
	b := append(make([]byte, 0, 1+binary.MaxVarintLen64+len(meta)), raftSnapshotVersion)
	b = binary.AppendUvarint(b, uint64(index))
	return append(b, meta...)
}

// decodeRaftSnapshot decodes a Raft snapshot record. meta aliases b.
func decodeRaftSnapshot(b []byte) (index base.RaftIndex, meta []byte, err error) {
	if len(b) == 0 || b[0] != raftSnapshotVersion {
		return 0, nil, errors.New("malformed Raft snapshot record")
	}
	d := binfmt.NewDecoder(b[1:])
	index = base.RaftIndex(d.Uvarint())
	if d.Failed() {
		return 0, nil, errors.New("malformed Raft snapshot record")
	}
	return index, d.Rest(), nil
}

const raftStartVersion = 1

// encodeRaftStart encodes the start of a Raft log: the index of its first entry (the next entry if
// it is empty), and a lower bound of the applied index at the time that earlier entries were
// removed.
func encodeRaftStart(first, applied base.RaftIndex) []byte {
	b := binary.AppendUvarint([]byte{raftStartVersion}, uint64(first))
	return binary.AppendUvarint(b, uint64(applied))
}

func decodeRaftStart(b []byte) (first, applied base.RaftIndex, err error) {
	if len(b) > 0 && b[0] == raftStartVersion {
		d := binfmt.NewDecoder(b[1:])
		first, applied = base.RaftIndex(d.Uvarint()), base.RaftIndex(d.Uvarint())
		if d.Done() && first > 0 && applied < first {
			return first, applied, nil
		}
	}
	return 0, 0, errors.New("malformed Raft log start record")
}

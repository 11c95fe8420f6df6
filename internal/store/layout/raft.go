package layout

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
)

const (
	raftEntryVersion = 1

	// The values of an entry's second byte. With raftEntryPayloads, their count follows.
	raftEntryNoPayload  = 0
	raftEntryOnePayload = 1
	raftEntryPayloads   = 2
)

var errRaftEntry = errors.New("malformed Raft log entry")

// RaftEntry is the stored form of a Raft log entry. The index is in the key.
type RaftEntry struct {
	Payloads []Payload
	Head     []byte
}

// Payload describes a batch of a RaftEntry, which is stored with its partition.
type Payload struct {
	Partition base.PartitionID
	Size      int
	CRC       uint32 // CRC-32C of the whole batch
}

func uvarintLen(v uint64) int { return (bits.Len64(v|1) + 6) / 7 }

// PayloadBytes returns the total size of the payloads.
func (e *RaftEntry) PayloadBytes() (n int) {
	for _, p := range e.Payloads {
		n += p.Size
	}
	return n
}

// Size returns the encoded size.
func (e *RaftEntry) Size() int {
	n := 2 + len(e.Head)
	if len(e.Payloads) > 1 {
		n += uvarintLen(uint64(len(e.Payloads)))
	}
	for _, p := range e.Payloads {
		n += uvarintLen(uint64(p.Partition)) + uvarintLen(uint64(p.Size)) + 4
	}
	return n
}

// AppendTo appends the stored form of e to b.
func (e *RaftEntry) AppendTo(b []byte) []byte {
	b = append(b, raftEntryVersion, byte(min(len(e.Payloads), raftEntryPayloads)))
	if len(e.Payloads) > 1 {
		b = binary.AppendUvarint(b, uint64(len(e.Payloads)))
	}
	for _, p := range e.Payloads {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(p.Partition)), uint64(p.Size))
		b = binary.BigEndian.AppendUint32(b, p.CRC)
	}
	return append(b, e.Head...)
}

// Decode decodes b. e.Head aliases b, and e.Payloads is reused.
func (e *RaftEntry) Decode(b []byte) error {
	*e = RaftEntry{Payloads: e.Payloads[:0]}
	if len(b) < 2 || b[0] != raftEntryVersion {
		return errRaftEntry
	}
	d, n := binfmt.NewDecoder(b[2:]), 0
	switch b[1] {
	case raftEntryNoPayload:
	case raftEntryOnePayload:
		n = 1
	case raftEntryPayloads:
		n = d.Count(6, math.MaxInt32)
		d.Require(n > 1)
	default:
		return errRaftEntry
	}
	for range n {
		p := Payload{base.PartitionID(d.Uvarint()), int(d.UvarintUpTo(math.MaxInt32)), d.Uint32()}
		d.Require(p.Size > 0)
		e.Payloads = append(e.Payloads, p)
	}
	e.Head = d.Rest()
	if d.Failed() {
		return errRaftEntry
	}
	return nil
}

const raftSnapshotVersion = 1

// EncodeRaftSnapshot encodes a Raft snapshot record: the last index that the snapshot covers, and
// the caller's opaque metadata.
func EncodeRaftSnapshot(index base.RaftIndex, meta []byte) []byte {
	b := append(make([]byte, 0, 1+binary.MaxVarintLen64+len(meta)), raftSnapshotVersion)
	b = binary.AppendUvarint(b, uint64(index))
	return append(b, meta...)
}

// DecodeRaftSnapshot decodes a Raft snapshot record. meta aliases b.
func DecodeRaftSnapshot(b []byte) (index base.RaftIndex, meta []byte, err error) {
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

// EncodeRaftStart encodes the start of a Raft log: the index of its first entry (the next entry if
// it is empty), and a lower bound of the applied index at the time that earlier entries were
// removed.
func EncodeRaftStart(first, applied base.RaftIndex) []byte {
	b := binary.AppendUvarint([]byte{raftStartVersion}, uint64(first))
	return binary.AppendUvarint(b, uint64(applied))
}

// DecodeRaftStart decodes the result of EncodeRaftStart.
func DecodeRaftStart(b []byte) (first, applied base.RaftIndex, err error) {
	if len(b) > 0 && b[0] == raftStartVersion {
		d := binfmt.NewDecoder(b[1:])
		first, applied = base.RaftIndex(d.Uvarint()), base.RaftIndex(d.Uvarint())
		if d.Done() && first > 0 && applied < first {
			return first, applied, nil
		}
	}
	return 0, 0, errors.New("malformed Raft log start record")
}

const (
	shardVersion   = 1
	shardImporting = 1 << 0
)

// ShardRecord is the stored state of a shard.
type ShardRecord struct {
	Applied base.RaftIndex
	// Importing marks an incomplete import, during which the partitions are inconsistent.
	Importing bool
}

// Encode returns the stored form of r.
func (r *ShardRecord) Encode() []byte {
	flags := byte(0)
	if r.Importing {
		flags |= shardImporting
	}
	return binary.AppendUvarint([]byte{shardVersion, flags}, uint64(r.Applied))
}

// Decode decodes b into r.
func (r *ShardRecord) Decode(b []byte) error {
	if len(b) >= 2 && b[0] == shardVersion && b[1]&^shardImporting == 0 {
		d := binfmt.NewDecoder(b[2:])
		r.Importing = b[1]&shardImporting != 0
		r.Applied = base.RaftIndex(d.Uvarint())
		if d.Done() {
			return nil
		}
	}
	return errors.New("malformed shard record")
}

// LostReplica is the value of the corruption mark of a replica that has lost more than batches, and must not run.
// Earlier versions take it for the text of an ordinary mark.
const LostReplica = "the replica has lost part of its state"

// MemberVersion is the value of the key that assigns a partition to a shard.
const MemberVersion = 1

// These settings mark a shard that has had a transaction or a table, and one that has had a share group.
const TransactionsSetting, SharesSetting = "transactions", "shares"

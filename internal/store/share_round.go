package store

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/queue"
)

// A round of a replicated share partition is proposed in parts, one for each Raft entry. It has a single
// part unless it copies large records. Numbers are uvarints, and a string follows its length:
//
//	part:   string group | number of the part, from 0 | 1 if more parts follow, else 0 |
//	        CRC-32C of the round if it has several parts, else 0 | bytes of the round ...
//	round:  sequence | 1 to clear the share partition, else 0 | hold count |
//	        for each hold: ID, producer ID, producer epoch |
//	        for each operation, starting with the head: string key, string value; empty to delete the key

// roundPartBytes limits the bytes of a round in one part. It is below the smallest frame of a cluster.
const roundPartBytes = 2 << 20

// roundPart is a decoded part.
type roundPart struct {
	group  string
	number uint32
	more   bool
	sum    uint32
	data   []byte
}

// EncodeRound returns the parts of a round that has operations, for Apply.Round.
func EncodeRound(group string, w queue.Write) (parts [][]byte) {
	round := appendRound(nil, w)
	p := roundPart{group: group, more: true}
	if len(round) > roundPartBytes {
		p.sum = crc32.Checksum(round, castagnoli)
	}
	for ; p.more; p.number++ {
		n := min(len(round), roundPartBytes)
		p.data, p.more, round = round[:n], n < len(round), round[n:]
		parts = append(parts, p.appendTo(nil))
	}
	return parts
}

func (p *roundPart) appendTo(b []byte) []byte {
	b = binfmt.AppendUvarints(binfmt.AppendBytes(b, []byte(p.group)), uint64(p.number), flagNumber(p.more), uint64(p.sum))
	return append(b, p.data...)
}

// decode decodes b, which p.data aliases.
func (p *roundPart) decode(b []byte) bool {
	d := binfmt.NewDecoder(b)
	p.group, p.number = string(d.Bytes()), uint32(d.UvarintUpTo(math.MaxInt32))
	p.more, p.sum = d.UvarintUpTo(1) == 1, uint32(d.UvarintUpTo(math.MaxUint32))
	p.data = d.Rest()
	return !d.Failed() && p.group != "" && len(p.group) <= math.MaxUint16
}

func flagNumber(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

func appendRound(b []byte, w queue.Write) []byte {
	b = binfmt.AppendUvarints(b, w.Sequence, flagNumber(w.Clear), uint64(len(w.Holds)))
	for _, h := range w.Holds {
		b = binfmt.AppendUvarints(b, uint64(h.ID), uint64(h.Owner.ProducerID))
		b = binary.AppendUvarint(b, uint64(h.Owner.Epoch))
	}
	for _, op := range w.Ops {
		b = binfmt.AppendBytes(binfmt.AppendBytes(b, op.Key), op.Value)
	}
	return b
}

// decodeRound returns a round whose operations alias b.
func decodeRound(b []byte) (w queue.Write, ok bool) {
	d := binfmt.NewDecoder(b)
	w.Sequence, w.Clear = d.UvarintUpTo(math.MaxInt64), d.UvarintUpTo(1) == 1
	for n := d.UvarintUpTo(math.MaxInt32); n > 0 && !d.Failed(); n-- {
		id := int64(d.UvarintUpTo(math.MaxInt64))
		w.Holds = append(w.Holds, queue.Hold{ID: id, Owner: queue.Owner{ProducerID: int64(d.UvarintUpTo(math.MaxInt64)), Epoch: int16(d.UvarintUpTo(math.MaxInt16))}})
	}
	var previous []byte
	for end := queue.KeysEnd(); d.Len() > 0; {
		op := queue.Op{Key: d.Bytes(), Value: d.Bytes()}
		if bytes.Compare(op.Key, previous) <= 0 || bytes.Compare(op.Key, end) >= 0 {
			return w, false
		}
		if len(op.Value) == 0 {
			op.Value = nil
		}
		w.Ops, previous = append(w.Ops, op), op.Key
	}
	return w, !d.Failed() && len(w.Ops) > 0 && bytes.Equal(w.Ops[0].Key, queue.HeadKey()) && w.Ops[0].Value != nil
}

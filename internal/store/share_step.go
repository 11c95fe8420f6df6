package store

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/queue"
)

// A step of a replicated share partition is proposed in parts, one for each Raft entry. It has a single
// part unless it copies large records. Numbers are uvarints, and a string follows its length:
//
//	part:   string group | number of the part, from 0 | 1 if more parts follow, else 0 |
//	        CRC-32C of the step if it has several parts, else 0 | bytes of the step ...
//	step:  sequence | 1 to clear the share partition, else 0 | hold count |
//	        for each hold: ID, producer ID, producer epoch |
//	        for each operation, starting with the head: string key, string value; empty to delete the key

// stepPartBytes limits the bytes of a step in one part. It is below the smallest frame of a cluster.
const stepPartBytes = 2 << 20

// stepPart is a decoded part.
type stepPart struct {
	group  string
	number uint32
	more   bool
	sum    uint32
	data   []byte
}

// EncodeStep returns the parts of a step that has operations, for Apply.Step.
func EncodeStep(group string, w queue.Write) (parts [][]byte) {
	step := appendStep(nil, w)
	p := stepPart{group: group, more: true}
	if len(step) > stepPartBytes {
		p.sum = crc32.Checksum(step, castagnoli)
	}
	for ; p.more; p.number++ {
		n := min(len(step), stepPartBytes)
		p.data, p.more, step = step[:n], n < len(step), step[n:]
		parts = append(parts, p.appendTo(nil))
	}
	return parts
}

func (p *stepPart) appendTo(b []byte) []byte {
	b = binfmt.AppendUvarints(binfmt.AppendBytes(b, []byte(p.group)), uint64(p.number), flagNumber(p.more), uint64(p.sum))
	return append(b, p.data...)
}

// decode decodes b, which p.data aliases.
func (p *stepPart) decode(b []byte) bool {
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

func appendStep(b []byte, w queue.Write) []byte {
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

// decodeStep returns a step whose operations alias b.
func decodeStep(b []byte) (w queue.Write, ok bool) {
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

package queue

import "github.com/leatlog/leat/internal/base"

// head is the fixed part of a share partition's state. It outlives Delete, so that late writes and
// requests are still rejected.
type head struct {
	sequence      int64
	epoch         int64
	exists        bool
	cursor        base.Offset // no record from here on has been read
	floor         base.Offset // no record below is needed from the log
	deletedBefore base.Offset
	lastID        int64 // of a lock or a hold
	lengths       [lists]int64
	inLines       int64
	numLines      int64
	numLocks      int64
}

func (h *head) encode() []byte {
	b := newValue(h.sequence, h.epoch, boolNumber(h.exists), int64(h.cursor), int64(h.floor), int64(h.deletedBefore), h.lastID)
	return appendNumbers(appendNumbers(b, h.lengths[:]...), h.inLines, h.numLines, h.numLocks)
}

// decodeHead returns the zero head for nil.
func decodeHead(value []byte) (h head, err error) {
	if value == nil {
		return h, nil
	}
	d := newDecoder(value)
	h.sequence, h.epoch, h.exists = d.number(), d.number(), d.number() != 0
	h.cursor, h.floor, h.deletedBefore = base.Offset(d.number()), base.Offset(d.number()), base.Offset(d.number())
	h.lastID = d.number()
	for i := range h.lengths {
		h.lengths[i] = d.number()
	}
	h.inLines, h.numLines, h.numLocks = d.number(), d.number(), d.number()
	return h, d.end("head")
}

// SequenceOf returns the sequence in the value of HeadKey, which is nil before the first Write.
func SequenceOf(value []byte) (uint64, error) {
	h, err := decodeHead(value)
	return uint64(h.sequence), err
}

// Summary is what the head tells about a share partition that is not loaded.
type Summary struct {
	// Exists is false if the share partition was deleted or never created.
	Exists bool
	// Floor is the first offset that it needs from the log.
	Floor base.Offset
	// Pending reports work that needs no member: locks to expire, or dead records to move.
	Pending bool
	// DeletedBefore is the highest argument of DeleteRecords.
	DeletedBefore base.Offset
}

// SummaryOf returns the Summary in the value of HeadKey.
func SummaryOf(value []byte) (Summary, error) {
	h, err := decodeHead(value)
	return Summary{h.exists, h.floor, h.numLocks > 0 || h.lengths[deadList] > 0, h.deletedBefore}, err
}

package store

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

var errShardCommit = fmt.Errorf("%w: malformed one-phase commit", recordbatch.ErrInvalidRecord)

// DecodeShardCommit is the inverse of ShardCommit.AppendTo. The batches and keys alias b. An error matches
// recordbatch.ErrInvalidRecord.
func DecodeShardCommit(b []byte) (*storetype.ShardCommit, error) {
	c, conditions, ok := decodeShardCommit(b)
	if !ok {
		return nil, errShardCommit
	}
	for i, encoded := range conditions {
		if len(encoded) == 0 {
			continue
		}
		var err error
		c.Parts[i].Conditions, err = storetype.DecodeUpdateConditions(encoded)
		if err != nil {
			return nil, err
		}
	}
	return c, nil
}

// CommitPayloads returns the batches at the end of an encoded commit, or nil if it is malformed.
func CommitPayloads(b []byte) (parts []PayloadPart) {
	c, _, ok := decodeShardCommit(b)
	for i := 0; ok && i < len(c.Parts); i++ {
		if p := &c.Parts[i]; p.Batch != nil {
			parts = append(parts, PayloadPart{p.Partition, len(p.Batch)})
		}
	}
	return parts
}

// decodeShardCommit leaves the conditions of the parts encoded.
func decodeShardCommit(b []byte) (c *storetype.ShardCommit, conditions [][]byte, ok bool) {
	d := binfmt.NewDecoder(b)
	c = &storetype.ShardCommit{Slot: storetype.Slot{Node: base.NodeID(d.Uvarint()), Number: d.Uvarint()}, Sequence: storetype.Sequence{d.Uvarint(), d.Uvarint(), d.Uvarint()}, Abort: d.UvarintUpTo(1) == 1}
	d.Require(c.Abort || c.Slot != storetype.Slot{})
	for range d.Count(3, math.MaxInt32) {
		c.Holds = append(c.Holds, storetype.CommitHold{Partition: base.PartitionID(d.Uvarint()), Group: d.Text(math.MaxUint16), ID: int64(d.UvarintUpTo(math.MaxInt64))})
	}
	n := d.Count(3, math.MaxInt32)
	sizes, seen := make([]int, n), make(map[base.PartitionID]bool)
	c.Parts, conditions = make([]storetype.CommitPart, n), make([][]byte, n)
	for i := range c.Parts {
		id := base.PartitionID(d.Uvarint())
		d.Require(!seen[id]) // both batches would be stored under one key
		c.Parts[i].Partition, seen[id] = id, true
		sizes[i], conditions[i] = int(d.UvarintUpTo(math.MaxInt32)), d.Bytes()
	}
	for i, size := range sizes {
		if size > 0 {
			c.Parts[i].Batch = d.Take(size)
		}
	}
	return c, conditions, d.Done()
}

// Outcome is the final result of a ShardCommit. Its values are stored.
type Outcome uint8

// The outcomes. Only Committed stores anything.
const (
	Committed        Outcome = 1
	Aborted          Outcome = 2 // by ShardCommit.Abort
	Conflicted       Outcome = 3 // a read is stale, or an open transaction has a lock
	PartitionMissing Outcome = 4 // not created yet, or dropped
	HoldEnded        Outcome = 5 // a leader has aborted a hold
	Invalid          Outcome = 6 // a batch or its conditions do not suit the partition
)

// Receipt is the result of the latest commit of a Slot.
type Receipt struct {
	Sequence storetype.Sequence
	Outcome  Outcome
	// Batches has an element for each batch that was stored, in the order of the parts.
	Batches []StoredBatch
}

// StoredBatch has the base offset and maximum timestamp of a committed batch.
type StoredBatch struct {
	Offset    base.Offset
	Timestamp int64
}

// A receipt has this encoding on the wire and on disk:
//
//	version 1 byte, 1 | outcome 1 byte | the three uvarints of the sequence |
//	for each batch: uvarint offset, varint timestamp
const receiptVersion = 1

// AppendTo appends the encoded receipt to b.
func (r *Receipt) AppendTo(b []byte) []byte {
	b = binfmt.AppendUvarints(append(b, receiptVersion, byte(r.Outcome)), r.Sequence[:]...)
	for _, x := range r.Batches {
		b = binary.AppendVarint(binary.AppendUvarint(b, uint64(x.Offset)), x.Timestamp)
	}
	return b
}

// DecodeReceipt is the inverse of AppendTo. An error matches ErrCorrupt.
func DecodeReceipt(b []byte) (r Receipt, err error) {
	d := binfmt.NewDecoder(b)
	d.Require(d.Uint8() == receiptVersion)
	r.Outcome, r.Sequence = Outcome(d.Uint8()), storetype.Sequence{d.Uvarint(), d.Uvarint(), d.Uvarint()}
	d.Require(r.Outcome >= Committed && r.Outcome <= Invalid)
	for d.Len() > 0 && !d.Failed() {
		r.Batches = append(r.Batches, StoredBatch{d.Offset(), d.Varint()})
	}
	if !d.Done() {
		return Receipt{}, fmt.Errorf("%w: malformed receipt of a commit", storetype.ErrCorrupt)
	}
	return r, nil
}

package store

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/recordbatch"
)

// ShardCommit is an update whose partitions share a shard. It is one Raft entry: applying it validates
// every part, and then appends all batches or none. It needs no markers and takes no locks.
//
// A commit may reach the log several times. The shard keeps a Receipt for the latest commit of each
// slot, so only the first copy has an effect.
type ShardCommit struct {
	// Slot has one commit at a time. With the zero Slot, the commit must be an Abort and leaves no receipt.
	Slot     Slot
	Sequence Sequence
	// Abort decides the commit without storing it, unless an earlier copy has decided it.
	Abort bool
	// Parts have distinct partitions.
	Parts []CommitPart
	// Holds are committed with the batches. Every other result, also that of a repeated copy, aborts them.
	Holds []CommitHold
}

// Slot is one of a node's places for a commit in flight.
type Slot struct {
	Node   base.NodeID
	Number uint64
}

// Sequence orders the commits of a Slot, by lexicographic comparison. It must grow across restarts.
type Sequence [3]uint64

// CommitPart is what a commit writes to a partition, and what it has read there. Either may be nil.
type CommitPart struct {
	Partition  base.PartitionID
	Batch      []byte // without a producer id
	Conditions *UpdateConditions
}

// CommitHold names a hold that belongs to no transaction; see queue.NoOwner.
type CommitHold struct {
	Partition base.PartitionID
	Group     string
	ID        int64
}

// A commit has this encoding on the wire and in Raft logs. Numbers are uvarints, and a string follows its length:
//
//	node | slot number | the three numbers of the sequence | 1 for an abort, else 0 |
//	hold count | for each hold: partition, string group, ID |
//	part count | for each part: partition, size of the batch, string conditions; empty for none |
//	the batches, in the order of the parts ...

// AppendTo appends the encoded commit to b.
func (c *ShardCommit) AppendTo(b []byte) []byte {
	b = binfmt.AppendUvarints(b, uint64(c.Slot.Node), c.Slot.Number, c.Sequence[0], c.Sequence[1], c.Sequence[2], flagNumber(c.Abort), uint64(len(c.Holds)))
	for _, h := range c.Holds {
		b = binary.AppendUvarint(binfmt.AppendBytes(binary.AppendUvarint(b, uint64(h.Partition)), h.Group), uint64(h.ID))
	}
	b = binary.AppendUvarint(b, uint64(len(c.Parts)))
	var conditions []byte
	for _, p := range c.Parts {
		conditions = conditions[:0]
		if p.Conditions != nil {
			conditions = p.Conditions.AppendTo(conditions)
		}
		b = binfmt.AppendBytes(binfmt.AppendUvarints(b, uint64(p.Partition), uint64(len(p.Batch))), conditions)
	}
	for _, p := range c.Parts {
		b = append(b, p.Batch...)
	}
	return b
}

var errShardCommit = fmt.Errorf("%w: malformed one-phase commit", recordbatch.ErrInvalidRecord)

// DecodeShardCommit is the inverse of AppendTo. The batches and keys alias b. An error matches
// recordbatch.ErrInvalidRecord.
func DecodeShardCommit(b []byte) (*ShardCommit, error) {
	c, conditions, ok := decodeShardCommit(b)
	if !ok {
		return nil, errShardCommit
	}
	for i, encoded := range conditions {
		if len(encoded) == 0 {
			continue
		}
		var err error
		c.Parts[i].Conditions, err = DecodeUpdateConditions(encoded)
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
func decodeShardCommit(b []byte) (c *ShardCommit, conditions [][]byte, ok bool) {
	d := binfmt.NewDecoder(b)
	c = &ShardCommit{Slot: Slot{base.NodeID(d.Uvarint()), d.Uvarint()}, Sequence: Sequence{d.Uvarint(), d.Uvarint(), d.Uvarint()}, Abort: d.UvarintUpTo(1) == 1}
	d.Require(c.Abort || c.Slot != Slot{})
	for range d.Count(3, math.MaxInt32) {
		c.Holds = append(c.Holds, CommitHold{base.PartitionID(d.Uvarint()), d.Text(math.MaxUint16), int64(d.UvarintUpTo(math.MaxInt64))})
	}
	n := d.Count(3, math.MaxInt32)
	sizes, seen := make([]int, n), make(map[base.PartitionID]bool)
	c.Parts, conditions = make([]CommitPart, n), make([][]byte, n)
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
	Sequence Sequence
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
	r.Outcome, r.Sequence = Outcome(d.Uint8()), Sequence{d.Uvarint(), d.Uvarint(), d.Uvarint()}
	d.Require(r.Outcome >= Committed && r.Outcome <= Invalid)
	for d.Len() > 0 && !d.Failed() {
		r.Batches = append(r.Batches, StoredBatch{d.Offset(), d.Varint()})
	}
	if !d.Done() {
		return Receipt{}, fmt.Errorf("%w: malformed receipt of a commit", ErrCorrupt)
	}
	return r, nil
}

package storetype

import (
	"encoding/binary"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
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

// A commit has this encoding on the wire and in Raft logs. Numbers are uvarints, and a string follows its length:
//
//	node | slot number | the three numbers of the sequence | 1 for an abort, else 0 |
//	hold count | for each hold: partition, string group, ID |
//	part count | for each part: partition, size of the batch, string conditions; empty for none |
//	the batches, in the order of the parts ...

// AppendTo appends the encoded commit to b.
func (c *ShardCommit) AppendTo(b []byte) []byte {
	var abort uint64
	if c.Abort {
		abort = 1
	}
	b = binfmt.AppendUvarints(b, uint64(c.Slot.Node), c.Slot.Number, c.Sequence[0], c.Sequence[1], c.Sequence[2], abort, uint64(len(c.Holds)))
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

package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitSequenceTag is a leat-specific tagged field of OffsetCommit and TxnOffsetCommit, which other implementations skip.
// Its uint64 value grows with each commit of a member.
const commitSequenceTag = 1 << 20

// SetCommitSequence adds the sequence number to a commit's tags, unless it is 0.
func SetCommitSequence(tags *kmsg.Tags, sequence uint64) {
	if sequence != 0 {
		tags.Set(commitSequenceTag, binary.BigEndian.AppendUint64(nil, sequence))
	}
}

// CommitSequence returns the sequence number in a commit's tags, or 0.
func CommitSequence(tags *kmsg.Tags) uint64 {
	if b, _ := unknownTag(tags, commitSequenceTag); len(b) == 8 {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitSequenceTag is a leat-specific tagged field of OffsetCommit, which other implementations skip. Its uint64 value
// grows with each commit of a member.
const commitSequenceTag = 1 << 20

// SetCommitSequence adds the sequence number to a commit, unless it is 0.
func SetCommitSequence(req *kmsg.OffsetCommitRequest, sequence uint64) {
	if sequence != 0 {
		req.UnknownTags.Set(commitSequenceTag, binary.BigEndian.AppendUint64(nil, sequence))
	}
}

// CommitSequence returns the sequence number of a commit, or 0.
func CommitSequence(req *kmsg.OffsetCommitRequest) uint64 {
	if b, _ := unknownTag(&req.UnknownTags, commitSequenceTag); len(b) == 8 {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

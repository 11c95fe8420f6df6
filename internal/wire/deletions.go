package wire

import (
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// deletionsTag is a leat-specific tagged field of a partition in ListOffsets, which other implementations skip. It is empty
// in a request. In the response it has the fields of Deletions, as int64 values.
const deletionsTag = 1<<20 + 48

// Deletions describes what the leader of a partition has removed, so that a reader can tell whether it has missed anything.
type Deletions struct {
	// RecordsFrom is the log start offset, or the first of the deleted transaction markers that precede it.
	RecordsFrom int64
	// Compaction has removed no tombstone from TombstonesFrom on. A reader that starts now needs none below CompactedTo.
	// Both are 0 if the topic is not compacted.
	TombstonesFrom, CompactedTo int64
}

// AskDeletions asks for the Deletions of a partition.
func AskDeletions(p *kmsg.ListOffsetsRequestTopicPartition) {
	p.UnknownTags.Set(deletionsTag, []byte{})
}

// AskedDeletions reports whether the request has the field of AskDeletions.
func AskedDeletions(p *kmsg.ListOffsetsRequestTopicPartition) bool {
	_, asked := unknownTag(&p.UnknownTags, deletionsTag)
	return asked
}

// SetDeletions responds to AskDeletions.
func SetDeletions(p *kmsg.ListOffsetsResponseTopicPartition, d Deletions) {
	var b []byte
	for _, offset := range []int64{d.RecordsFrom, d.TombstonesFrom, d.CompactedTo} {
		b = binary.BigEndian.AppendUint64(b, uint64(offset))
	}
	p.UnknownTags.Set(deletionsTag, b)
}

// DeletionsOf returns the response to AskDeletions, or nil if the broker has sent none.
func DeletionsOf(p *kmsg.ListOffsetsResponseTopicPartition) *Deletions {
	b, _ := unknownTag(&p.UnknownTags, deletionsTag)
	var d Deletions
	if _, err := binary.Decode(b, binary.BigEndian, &d); err != nil {
		return nil
	}
	return &d
}

// tombstonesPrefix begins the result of TombstonesMetadata, and is followed by the offset in decimal.
const tombstonesPrefix = "leat-tombstones-from="

// TombstonesMetadata returns the metadata of a committed offset below from, the first offset at which its group needs
// tombstones. It lets the group resume its first pass over a compacted partition.
func TombstonesMetadata(from int64) string { return tombstonesPrefix + strconv.FormatInt(from, 10) }

// ParseTombstonesMetadata is the inverse of TombstonesMetadata. It returns 0 for other metadata.
func ParseTombstonesMetadata(metadata string) (from int64, ok bool) {
	digits, ok := strings.CutPrefix(metadata, tombstonesPrefix)
	from, err := strconv.ParseInt(digits, 10, 64)
	if !ok || err != nil {
		return 0, false
	}
	return from, true
}

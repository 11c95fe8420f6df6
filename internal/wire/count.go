package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// countTag is a leat-specific tagged field of a partition in ListOffsets, which other implementations skip. In a request it
// has the offsets [from, to), and in the response the number of records among them that the isolation level shows.
// All three are int64 values.
const countTag = 1 << 20

// AskCount asks for the number of records in [from, to).
func AskCount(p *kmsg.ListOffsetsRequestTopicPartition, from, to int64) {
	p.UnknownTags.Set(countTag, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(from)), uint64(to)))
}

// AskedCount returns the arguments of AskCount, if the request has valid ones.
func AskedCount(p *kmsg.ListOffsetsRequestTopicPartition) (from, to int64, ok bool) {
	if b, _ := unknownTag(&p.UnknownTags, countTag); len(b) == 16 {
		from, to = int64(binary.BigEndian.Uint64(b)), int64(binary.BigEndian.Uint64(b[8:]))
	}
	return from, to, 0 <= from && from < to
}

// SetCount responds to AskCount.
func SetCount(p *kmsg.ListOffsetsResponseTopicPartition, records int64) {
	p.UnknownTags.Set(countTag, binary.BigEndian.AppendUint64(nil, uint64(records)))
}

// Count returns the response to AskCount, or offsets if the broker has not counted.
func Count(p *kmsg.ListOffsetsResponseTopicPartition, offsets int64) int64 {
	if b, _ := unknownTag(&p.UnknownTags, countTag); len(b) == 8 {
		return int64(min(binary.BigEndian.Uint64(b), uint64(offsets)))
	}
	return offsets
}

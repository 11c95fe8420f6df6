package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// skipMarkersTag is a leat-specific tagged field of a partition in a ListOffsets request, without a value. Other
// implementations skip it, and so do nodes of 0.7.0.
const skipMarkersTag = 1<<20 + 49

// SkipMarkers asks that no transaction marker match the timestamp of a lookup. In Kafka a marker matches like a record.
// Its timestamp is the time at which its transaction ended, which can be long after the timestamps of later records.
func SkipMarkers(p *kmsg.ListOffsetsRequestTopicPartition) {
	p.UnknownTags.Set(skipMarkersTag, []byte{})
}

// SkipsMarkers reports whether the request has the field of SkipMarkers.
func SkipsMarkers(p *kmsg.ListOffsetsRequestTopicPartition) bool {
	_, skips := unknownTag(&p.UnknownTags, skipMarkersTag)
	return skips
}

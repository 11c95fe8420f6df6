package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// aggregateDeletionTag is a leat-specific tagged field of DeleteTopics, without a value. It says that the client deletes an
// aggregate on purpose, including totals that cannot be rebuilt. Other implementations skip it.
const aggregateDeletionTag = 1<<20 + 49

// SetAggregateDeletion marks a DeleteTopics request as the deletion of an aggregate.
func SetAggregateDeletion(req *kmsg.DeleteTopicsRequest) {
	req.UnknownTags.Set(aggregateDeletionTag, nil)
}

// IsAggregateDeletion reports whether a DeleteTopics request deletes an aggregate.
func IsAggregateDeletion(req *kmsg.DeleteTopicsRequest) (is bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { is = is || tag == aggregateDeletionTag })
	return is
}

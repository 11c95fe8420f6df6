package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// updateTag is a leat-specific tagged field of Produce, which other implementations skip. It marks
// the batch as part of an update by the sending node, which has already added the partition to its
// transaction. The value is empty or holds the update's conditions on the partition's rows
// (storetype.UpdateConditions).
const updateTag = 1 << 20

// Update marks a Produce request as part of a node's update.
func Update(req *kmsg.ProduceRequest, conditions []byte) { req.UnknownTags.Set(updateTag, conditions) }

// Updates reports whether req belongs to a Log.Update, and returns its encoded read set.
func Updates(req *kmsg.ProduceRequest) (conditions []byte, is bool) {
	req.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == updateTag {
			conditions, is = b, true
		}
	})
	return conditions, is
}

package wire

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// diskFullTag is a tagged field of a partition in the response to Produce, which other implementations skip. It has a
// DiskFull as JSON. Kafka has one code for all errors of a disk, but only after this one is the batch certain not to be stored.
const diskFullTag = 1 << 20

// DiskFull has the fields of a storetype.DiskFullError.
type DiskFull struct {
	Node        uint64 `json:"node"`
	Dir         string `json:"dir"`
	FreeBytes   int64  `json:"free"`
	NeededBytes int64  `json:"needed"`
}

// SetDiskFull reports that a full disk has rejected a partition's batch.
func SetDiskFull(p *kmsg.ProduceResponseTopicPartition, full DiskFull) {
	b, _ := json.Marshal(full) // cannot fail for these types
	p.UnknownTags.Set(diskFullTag, b)
}

// DiskFullOf returns the argument of SetDiskFull, or nil if the response has no valid one.
func DiskFullOf(p *kmsg.ProduceResponseTopicPartition) *DiskFull {
	b, _ := unknownTag(&p.UnknownTags, diskFullTag)
	var full *DiskFull
	if json.Unmarshal(b, &full) != nil {
		return nil
	}
	return full
}

package wire

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// queueTag is a tagged field that only leat uses, for what Kafka's protocol lacks to operate a queue.
// It is empty in a request, and JSON in a response:
//
//	request                            response
//	DescribeShareGroupOffsets, group   group: DeadLetters; partition: QueueCounts
//	AlterShareGroupOffsets             Redriven; the request redrives the group and alters no offset
const queueTag = 1 << 20

// QueueCounts counts the unfinished records of a share partition by state, as leat.QueueCounts does.
type QueueCounts struct {
	Ready    int64 `json:"ready"`
	InFlight int64 `json:"in_flight"`
	Delayed  int64 `json:"delayed"`
	Blocked  int64 `json:"blocked"`
	Dead     int64 `json:"dead"`
	Oldest   int64 `json:"oldest"` // Unix milliseconds, or -1 if no record could run
	// Retrying and Scheduled add up to Delayed, unless they are unknown.
	Retrying  int64 `json:"retrying"`
	Scheduled int64 `json:"scheduled"`
}

// DeadLetters locates the dead letters of a queue that have not been redriven.
type DeadLetters struct {
	Topic  string        `json:"topic"` // "" if the queue has none
	Count  int64         `json:"count"`
	Ranges []OffsetRange `json:"ranges"`          // contain them; for the console of 27ad065
	Error  string        `json:"error,omitempty"` // why Count and Ranges are unknown
	// The state of the queue travels along. Workers is nil if it is unknown.
	Workers *int `json:"workers,omitempty"`
	Paused  bool `json:"paused,omitempty"`
}

// OffsetRange is the offsets [From, To) of a partition.
type OffsetRange struct {
	Partition int32 `json:"partition"`
	From      int64 `json:"from"`
	To        int64 `json:"to"`
}

// Redriven is the result of a redrive, including one that failed halfway.
type Redriven struct {
	Jobs int `json:"jobs"`
}

// QueueField is a value of the field in a response.
type QueueField interface {
	QueueCounts | DeadLetters | Redriven
}

// AskQueue adds the field to a request.
func AskQueue(tags *kmsg.Tags) { tags.Set(queueTag, nil) }

// AsksQueue reports whether a request has the field.
func AsksQueue(tags *kmsg.Tags) bool {
	_, ok := unknownTag(tags, queueTag)
	return ok
}

// SetQueue adds the field to a response.
func SetQueue[T QueueField](tags *kmsg.Tags, v T) {
	b, _ := json.Marshal(v) // these types cannot fail
	tags.Set(queueTag, b)
}

// Queue returns the field of a response. ok is false if it is missing or malformed.
func Queue[T QueueField](tags *kmsg.Tags) (v T, ok bool) {
	b, _ := unknownTag(tags, queueTag)
	ok = json.Unmarshal(b, &v) == nil
	return v, ok
}

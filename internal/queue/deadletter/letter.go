package deadletter

import (
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// The headers of a dead letter (KIP-1191). The root package repeats and documents them.
const (
	TopicHeader     = "__dlq.errors.topic"
	PartitionHeader = "__dlq.errors.partition"
	OffsetHeader    = "__dlq.errors.offset"
	GroupHeader     = "__dlq.errors.group"
	AttemptsHeader  = "__dlq.errors.delivery.count"
	ErrorHeader     = "__dlq.errors.message"
)

const (
	headerPrefix = "__dlq.errors."
	// originalHeaderPrefix escapes the headers that a job has from an earlier dead letter. Versions that do
	// not know it drop them at a redrive.
	originalHeaderPrefix = headerPrefix + "original."
	// topicIDHeader has the id of the job's topic, in a queue's letter without a copy of its record.
	topicIDHeader = headerPrefix + "topic.id"
	// eventHeader marks a queue's letter of an event of a stream, as opposed to a deletion. It has no value.
	eventHeader = headerPrefix + "event"
)

// TooLargeMessage is logged for a dead letter whose copy of the record did not fit.
const TooLargeMessage = "dead letter is too large; stored without its record"

// New returns the dead letter for topic about a record that a group has failed to process. d has the number of
// attempts and the last error. With withCopy, the letter shares the key, value and headers of r.
func New(topic, group string, r engine.Record, d *queue.Delivery, withCopy bool) engine.Record {
	letter := engine.Record{Topic: topic}
	if withCopy {
		letter.Key, letter.Value = r.Key, r.Value
		for _, h := range r.Headers {
			if isLetterHeader(h.Key) {
				h.Key = originalHeaderPrefix + h.Key
			}
			letter.Headers = append(letter.Headers, h)
		}
		letter.Headers = append(letter.Headers, recordbatch.RecordHeader{Key: queue.DeadCopyHeader})
	}
	letter.Headers = append(letter.Headers,
		recordbatch.RecordHeader{Key: TopicHeader, Value: []byte(r.Topic)},
		recordbatch.RecordHeader{Key: PartitionHeader, Value: strconv.AppendInt(nil, int64(r.Partition), 10)},
		recordbatch.RecordHeader{Key: OffsetHeader, Value: strconv.AppendInt(nil, int64(r.Offset), 10)},
		recordbatch.RecordHeader{Key: GroupHeader, Value: []byte(group)},
		recordbatch.RecordHeader{Key: AttemptsHeader, Value: strconv.AppendInt(nil, int64(d.Count), 10)},
		recordbatch.RecordHeader{Key: ErrorHeader, Value: []byte(d.LastError)})
	return letter
}

// Describe returns the job of a dead letter. A number whose header is missing or malformed is 0.
func Describe(letter engine.Record) queueapi.Job {
	j := queueapi.Job{JobID: queueapi.JobID{Dead: true}, State: queue.Dead, Timestamp: -1, Key: letter.Key, Value: letter.Value, Headers: jobHeaders(letter.Headers),
		Since: letter.Timestamp.UnixMilli(), NextRun: -1}
	for _, h := range letter.Headers {
		switch n, _ := strconv.ParseInt(string(h.Value), 10, 64); h.Key {
		case TopicHeader:
			j.Topic = string(h.Value)
		case PartitionHeader:
			j.Partition = int32(n)
		case OffsetHeader:
			j.Offset = base.Offset(n)
		case AttemptsHeader:
			j.Attempts = int(n)
		case ErrorHeader:
			j.LastError = string(h.Value)
		}
	}
	return j
}

// header returns the value of a letter's last header with the key, or nil.
func header(letter engine.Record, key string) []byte {
	for _, h := range slices.Backward(letter.Headers) {
		if h.Key == key {
			return h.Value
		}
	}
	return nil
}

func isCopyHeader(h recordbatch.RecordHeader) bool { return h.Key == queue.DeadCopyHeader }

func isEventHeader(h recordbatch.RecordHeader) bool { return h.Key == eventHeader }

func isLetterHeader(key string) bool {
	return strings.HasPrefix(key, headerPrefix) || key == queue.DeadCopyHeader
}

// jobHeaders returns the headers that a dead letter's job had.
func jobHeaders(letter []recordbatch.RecordHeader) (own []recordbatch.RecordHeader) {
	for _, h := range letter {
		if key, escaped := strings.CutPrefix(h.Key, originalHeaderPrefix); escaped || !isLetterHeader(key) {
			own = append(own, recordbatch.RecordHeader{Key: key, Value: h.Value})
		}
	}
	return own
}

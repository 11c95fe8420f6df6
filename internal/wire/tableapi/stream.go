package tableapi

import (
	"encoding/json"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The operations on the event stream whose encoded key is Key. Each fails with INVALID_CONFIG if the topic has no streams, and
// with RESOURCE_NOT_FOUND if the stream has never had an event.
const (
	// ReadStream returns the first page of what follows the version After. A deletion is a row without a value. A page ends
	// before a lost event, and the next one fails with INVALID_RECORD. OFFSET_OUT_OF_RANGE means that the stream has not
	// reached After.
	ReadStream Op = "read_stream"
	// DescribeStream returns no rows, but the StreamState.
	DescribeStream Op = "describe_stream"
	// DeleteStream deletes the events until the timeout, and returns a StreamState. After is a version that the client has seen.
	// If the stream has been deleted since and has new events, those stay, so that the client can repeat the request.
	DeleteStream Op = "delete_stream"
)

// IsOnStream reports whether the operation is on an event stream.
func (op Op) IsOnStream() bool { return op == ReadStream || op == DescribeStream || op == DeleteStream }

// StreamState is where a stream stood at the start of a request.
type StreamState struct {
	Version int64 `json:"version"` // of the last event or deletion
	Deleted int64 `json:"deleted"` // the version of the latest deletion, or 0
	// Unfinished reports that DeleteStream has run out of time. The same request continues the deletion.
	Unfinished bool `json:"unfinished"`
}

// Events returns the number of events in the stream, including any that are lost.
func (s StreamState) Events() int64 { return s.Version - s.Deleted }

// SetStreamState sets the state that Finish adds.
func (b *Builder) SetStreamState(s StreamState) {
	b.streamState, _ = json.Marshal(s) // this type cannot fail
}

// ParseStreamState returns the state among the tagged fields of a response, or the zero state.
func ParseStreamState(tags *kmsg.Tags) (s StreamState, _ error) {
	field, ok := fieldOf(tags, streamStateTag)
	if !ok {
		return s, nil
	}
	if err := json.Unmarshal(field, &s); err != nil {
		return StreamState{}, fmt.Errorf("state of a stream is malformed: %w", err)
	}
	return s, nil
}

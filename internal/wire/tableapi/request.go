package tableapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// tag is the number of the field, in requests and responses.
	tag = 1 << 20
	// The numbers of the fields that hold a Layout, in the response to Check.
	keyShapeTag   = 1<<20 + 16
	valueShapeTag = 1<<20 + 18
	placedTag     = 1<<20 + 19
	aggregateTag  = 1<<20 + 20
	// streamStateTag is the number of the field that holds a StreamState, as JSON.
	streamStateTag = 1<<20 + 32
	// requestBytesMax limits an encoded request, and so the memory for decoding it.
	requestBytesMax = 8 << 20
)

// Op is what a Request asks for.
type Op string

// The operations on rows. Each fails with INVALID_CONFIG if the topic is not a table.
const (
	Check Op = "check" // no rows, but the Layout; it needs no leader
	Get   Op = "get"   // the row of Key, if there is one
	Scan  Op = "scan"  // the first page of Range
)

// Range selects the keys in [From, To), and their order, as leat.KeyRange does. A nil To is unbounded.
type Range struct {
	From    []byte `json:"from"`
	To      []byte `json:"to"`
	Reverse bool   `json:"reverse"`
}

// After returns the part of the range that follows key in the range's order.
func (r Range) After(key []byte) Range {
	key = append([]byte{}, key...)
	if r.Reverse {
		r.To = key
	} else {
		r.From = append(key, 0)
	}
	return r
}

// Request asks for rows of a table, or is about one of its event streams.
type Request struct {
	Op    Op     `json:"op"`
	Topic string `json:"topic"`
	Key   []byte `json:"key"`
	Range
	After         int64 `json:"after,omitzero"` // a version of a stream; omitted, because an earlier broker rejects it
	Limit         int64 `json:"limit"`          // of the rows in the page; 0 means as many as fit
	TimeoutMillis int32 `json:"timeout_ms"`     // how long the broker may read, and wait for leaders
}

// Kafka returns the Kafka request that carries r.
func (r *Request) Kafka() kmsg.Request {
	b, _ := json.Marshal(r) // this type cannot fail
	req := kmsg.NewPtrDescribeProducersRequest()
	req.UnknownTags.Set(tag, b)
	return timedRequest{req, r.TimeoutMillis}
}

// timedRequest is a kmsg.TimeoutRequest, for whose response franz-go waits longer than its default.
type timedRequest struct {
	*kmsg.DescribeProducersRequest
	millis int32
}

func (r timedRequest) Timeout() int32 { return r.millis }

// Field returns the encoded Request or Page among the tagged fields of a request or response.
func Field(tags *kmsg.Tags) (field []byte, ok bool) { return fieldOf(tags, tag) }

func fieldOf(tags *kmsg.Tags, number uint32) (field []byte, ok bool) {
	tags.Each(func(n uint32, b []byte) {
		if n == number {
			field, ok = b, true
		}
	})
	return field, ok
}

// ParseRequest decodes a request. It rejects an unknown member, because ignoring a later version's
// filter would return the wrong rows.
func ParseRequest(field []byte) (*Request, error) {
	if len(field) > requestBytesMax {
		return nil, fmt.Errorf("request for rows has %d bytes; the limit is %d", len(field), requestBytesMax)
	}
	r := new(Request)
	dec := json.NewDecoder(bytes.NewReader(field))
	dec.DisallowUnknownFields()
	switch err := dec.Decode(r); {
	case err != nil:
		return nil, fmt.Errorf("request for rows is malformed: %w", err)
	case r.Op != Check && r.Op != Get && r.Op != Scan && !r.Op.IsOnStream():
		return nil, fmt.Errorf("request for rows has the unknown operation %.20q", r.Op)
	case r.After < 0 || r.After == math.MaxInt64:
		return nil, fmt.Errorf("request for rows has the invalid version %d", r.After)
	case r.Limit < 0 || r.TimeoutMillis <= 0:
		return nil, fmt.Errorf("request for rows has the limit %d and the timeout %d ms; the limit must not be negative, and the timeout must be positive", r.Limit, r.TimeoutMillis)
	}
	return r, nil
}

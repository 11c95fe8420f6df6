package leatwatermill

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/leatlog/leat"
)

// UUIDHeader is the header that has a message's UUID, as with Watermill's Pub/Sub for Kafka.
const UUIDHeader = "_watermill_message_uuid"

// newRecord returns the record of a message. They share the payload.
func newRecord(topic string, m *message.Message, key []byte) (leat.Record, error) {
	r := leat.Record{Topic: topic, Key: key, Value: m.Payload}
	if m.UUID != "" {
		r.Headers = append(r.Headers, leat.Header{Key: UUIDHeader, Value: []byte(m.UUID)})
	}
	for _, name := range slices.Sorted(maps.Keys(m.Metadata)) {
		if name == UUIDHeader {
			return leat.Record{}, fmt.Errorf("leatwatermill: message %q for topic %s: the metadata %s is where its UUID goes; use another name", m.UUID, topic, name)
		}
		r.Headers = append(r.Headers, leat.Header{Key: name, Value: []byte(m.Metadata[name])})
	}
	return r, nil
}

// newMessage returns the message of a record. Its payload is a copy: others may read the record.
func newMessage(r *leat.Record) *message.Message {
	m := message.NewMessage("", bytes.Clone(r.Value))
	for _, h := range r.Headers {
		if h.Key == UUIDHeader {
			m.UUID = string(h.Value)
		} else {
			m.Metadata.Set(h.Key, string(h.Value))
		}
	}
	return m
}

// delivery is what the context of a message knows.
type delivery struct {
	ctx    context.Context // of the message as it was delivered, before any middleware
	record leat.Record
	member *leat.ConsumerGroup // nil without a group
	stored atomic.Bool         // by Transactional, with all that came of it
}

type deliveryKey struct{}

func deliveryOf(ctx context.Context) *delivery {
	d, _ := ctx.Value(deliveryKey{}).(*delivery)
	return d
}

// RecordOf returns the record that a message was: its partition, offset, key and time. It
// returns false for a message that no [Subscriber] of this package has handed out, or whose context
// was replaced. The bytes of the record must not be written to.
func RecordOf(m *message.Message) (leat.Record, bool) {
	d := deliveryOf(m.Context())
	if d == nil {
		return leat.Record{}, false
	}
	return d.record, true
}

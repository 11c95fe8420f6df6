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

// UUIDHeader is the record header that holds a message's UUID. Watermill's Kafka Pub/Sub uses the
// same header.
const UUIDHeader = "_watermill_message_uuid"

// newRecord converts a message to a record. The record shares the message's payload.
func newRecord(topic string, m *message.Message, key []byte) (leat.Record, error) {
	r := leat.Record{Topic: topic, Key: key, Value: m.Payload}
	if m.UUID != "" {
		r.Headers = append(r.Headers, leat.Header{Key: UUIDHeader, Value: []byte(m.UUID)})
	}
	for _, name := range slices.Sorted(maps.Keys(m.Metadata)) {
		if name == UUIDHeader {
			return leat.Record{}, fmt.Errorf("leatwatermill: message %q for topic %s: metadata key %s is reserved for the UUID; use another name", m.UUID, topic, name)
		}
		r.Headers = append(r.Headers, leat.Header{Key: name, Value: []byte(m.Metadata[name])})
	}
	return r, nil
}

// newMessage converts a record to a message. It copies the payload, because other consumers may
// read the same record.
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

// delivery is the per-delivery state stored in a message's context.
type delivery struct {
	ctx context.Context // the message's original context, before any middleware
	// held is canceled when the message is acked or nacked, or its ack no longer counts. Unlike ctx, it lasts
	// through the grace period of a subscription that is ending.
	held    context.Context
	refused atomic.Bool // Transactional has failed because the member has lost the partition
	record  leat.Record
	member  *leat.ConsumerGroup // nil without a group
	stored  atomic.Bool         // Transactional has committed the ack and the handler's output
}

type deliveryKey struct{}

func deliveryOf(ctx context.Context) *delivery {
	d, _ := ctx.Value(deliveryKey{}).(*delivery)
	return d
}

// RecordOf returns the record underlying a message, including its partition, offset, key and
// timestamp. It returns false if the message was not delivered by a [Subscriber] of this package,
// or if its context was replaced. The caller must not modify the record's bytes.
func RecordOf(m *message.Message) (leat.Record, bool) {
	d := deliveryOf(m.Context())
	if d == nil {
		return leat.Record{}, false
	}
	return d.record, true
}

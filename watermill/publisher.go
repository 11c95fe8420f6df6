package leatwatermill

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/leatlog/leat"
)

// PublisherConfig configures a Publisher. The zero value is ready to use.
type PublisherConfig struct {
	// Key returns the record key for a message. Messages with the same key go to the same
	// partition, in order. If Key is nil or returns nil, the message may go to any partition.
	Key func(topic string, m *message.Message) []byte
	// Options configure the underlying leat.Producer.
	Options []leat.ProducerOption
}

// Publisher publishes messages to the topics of a Log. It is safe for concurrent use.
type Publisher struct {
	log      *leat.Log
	producer *leat.Producer
	key      func(topic string, m *message.Message) []byte
}

var _ message.Publisher = (*Publisher)(nil)

// NewPublisher returns a Publisher, which stays open until it or the Log is closed. It returns the
// errors of Log.NewProducer.
func NewPublisher(log *leat.Log, cfg PublisherConfig) (*Publisher, error) {
	producer, err := log.NewProducer(cfg.Options...)
	if err != nil {
		return nil, err
	}
	return &Publisher{log: log, producer: producer, key: cfg.Key}, nil
}

// Publish stores the messages in order and blocks until they are durable. The topic must exist,
// unless the Log has AutoCreateTopics set. In a compacted topic, a nil payload is a tombstone.
//
// If the first message's context is canceled during the call, other than by an ack or the end of
// its subscription, Publish returns the context's error. A context that was done before the call is
// ignored, because Watermill's Timeout middleware leaves one in every message; the producer's
// delivery timeout still applies. After any error, some of the messages may have been stored.
//
// Publish rejects a message from Watermill's PoisonQueue middleware if its handler has failed during
// a shutdown, a rebalance or a restart of the Log's server. The message is then redelivered.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if len(messages) == 0 {
		return nil
	}
	if isPoisonedUnfairly(messages[0]) {
		return errInterrupted
	}
	records, err := p.records(topic, messages)
	if err != nil {
		return err
	}
	return write(messages[0], func(ctx context.Context) error {
		_, err := p.producer.ProduceSync(ctx, records...)
		return err
	})
}

func (p *Publisher) records(topic string, messages []*message.Message) ([]leat.Record, error) {
	records := make([]leat.Record, len(messages))
	for i, m := range messages {
		var key []byte
		if p.key != nil {
			key = p.key(topic, m)
		}
		var err error
		records[i], err = newRecord(topic, m, key)
		if err != nil {
			return nil, err
		}
	}
	return records, nil
}

// Close flushes messages in flight and closes the Publisher. It may be called more than once.
func (p *Publisher) Close() error { return p.producer.Close() }

var errNoMember = errors.New("leatwatermill: Transactional requires messages from a leatwatermill.Subscriber that has a Group")

// Transactional is a middleware for exactly-once processing. The handler must subscribe with a
// Group and publish to the same Log:
//
//	router.AddHandler("invoices", "orders", sub, "invoices", pub, invoice).AddMiddleware(pub.Transactional)
//
// The messages that the handler returns are stored atomically with the ack of its input message, so
// each input takes effect once, even across crashes. The handler's other side effects are not part
// of the transaction.
//
// Transactional publishes directly, bypassing the router's publisher decorators. It uses
// Log.Update; see that method for limits and for leat.ErrOutcomeUnknown.
//
// Middleware added after Transactional runs inside it. Outer middleware, such as Retry, runs the
// handler again if the output could not be stored. Once the output is stored, an error from outer
// middleware has no effect.
func (p *Publisher) Transactional(next message.HandlerFunc) message.HandlerFunc {
	return func(m *message.Message) ([]*message.Message, error) {
		from := deliveryOf(m.Context())
		if from == nil || from.member == nil {
			return nil, errNoMember
		}
		if from.stored.Load() { // an outer middleware is retrying
			return nil, nil
		}
		topic := message.PublishTopicFromCtx(m.Context())
		produced, err := next(m)
		if err != nil {
			return nil, err
		}
		if topic == "" && len(produced) > 0 {
			return nil, message.ErrOutputInNoPublisherHandler
		}
		records, err := p.records(topic, produced)
		if err != nil {
			return nil, err
		}
		err = write(m, func(ctx context.Context) error {
			// After a nack or the loss of the partition, the record is delivered again.
			if err := context.Cause(from.held); err != nil && !errors.Is(err, errAcked) {
				return err
			}
			return p.log.Update(ctx, func(tx *leat.Tx) error {
				if err := tx.Produce(records...); err != nil {
					return err
				}
				return tx.Mark(from.member, from.record)
			})
		})
		from.refused.Store(errors.Is(err, leat.ErrNotAssigned) || errors.Is(err, leat.ErrMemberLost))
		if err != nil {
			return nil, fmt.Errorf("leatwatermill: storing the output of %s/%d@%d: %w", from.record.Topic, from.record.Partition, from.record.Offset, err)
		}
		from.stored.Store(true)
		return nil, nil
	}
}

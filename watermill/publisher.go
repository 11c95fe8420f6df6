package leatwatermill

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/leatlog/leat"
)

// PublisherConfig is how a Publisher publishes. The zero value is a good one.
type PublisherConfig struct {
	// Key returns the key of a message's record: messages with the same one are in the same
	// partition, in order. nil, and a nil key, mean any partition.
	Key func(topic string, m *message.Message) []byte
	// Options are those of the leat.Producer.
	Options []leat.ProducerOption
}

// Publisher publishes messages to topics of a Log. It may be used concurrently.
type Publisher struct {
	log      *leat.Log
	producer *leat.Producer
	key      func(topic string, m *message.Message) []byte
}

var _ message.Publisher = (*Publisher)(nil)

// NewPublisher returns a publisher; Close ends it, at the latest that of the Log. The error is
// that of Log.NewProducer.
func NewPublisher(log *leat.Log, cfg PublisherConfig) (*Publisher, error) {
	producer, err := log.NewProducer(cfg.Options...)
	if err != nil {
		return nil, err
	}
	return &Publisher{log: log, producer: producer, key: cfg.Key}, nil
}

// Publish stores messages and returns when they are durable, in the order in which they are given.
// If the context of the first message ends during the call, other than by an ack, Publish returns the
// context's error, and the messages may still be stored. A context that ended before the call is ignored,
// because Watermill's Timeout middleware leaves one in every message; the producer's delivery timeout
// still applies. After an error some of the messages may be stored.
//
// A topic must exist, unless the Log has AutoCreateTopics. A nil payload is a tombstone in a compacted
// topic.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if len(messages) == 0 {
		return nil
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
		if records[i], err = newRecord(topic, m, key); err != nil {
			return nil, err
		}
	}
	return records, nil
}

// Close stores what is under way and ends the publisher. It may be called more than once.
func (p *Publisher) Close() error { return p.producer.Close() }

var errNoMember = errors.New("leatwatermill: Transactional needs messages of a Subscriber of this package that has a Group")

// Transactional is a middleware for handlers that subscribe with a Group and publish to the same Log:
//
//	router.AddHandler("invoices", "orders", sub, "invoices", pub, invoice).AddMiddleware(pub.Transactional)
//
// What the handler returns is stored together with the ack of its message, or not at all. So each
// message counts once, whatever crashes. It publishes by itself, without the decorators of the router's
// publisher, and as Log.Update does: see there for the limits, and for an error that is
// leat.ErrOutcomeUnknown. What the handler does besides is no part of it.
//
// Middlewares that are added after it are inside of it. One that is outside, such as Retry, runs the
// handler again when the messages could not be stored; once they are, its error changes nothing.
func (p *Publisher) Transactional(next message.HandlerFunc) message.HandlerFunc {
	return func(m *message.Message) ([]*message.Message, error) {
		from := deliveryOf(m.Context())
		if from == nil || from.member == nil {
			return nil, errNoMember
		}
		if from.stored.Load() { // a middleware outside of this one tries again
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
			if err := context.Cause(from.ctx); err != nil && !errors.Is(err, errAcked) {
				return err
			}
			return p.log.Update(ctx, func(tx *leat.Tx) error {
				if err := tx.Produce(records...); err != nil {
					return err
				}
				return tx.Mark(from.member, from.record)
			})
		})
		if err != nil {
			return nil, fmt.Errorf("leatwatermill: storing what came of %s/%d@%d: %w", from.record.Topic, from.record.Partition, from.record.Offset, err)
		}
		from.stored.Store(true)
		return nil, nil
	}
}

package leatwatermill

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/leatlog/leat"
)

// Defaults for SubscriberConfig.
const (
	DefaultGracePeriod = 30 * time.Second
	DefaultNackDelay   = 100 * time.Millisecond
)

// SubscriberConfig configures a Subscriber. With the zero value, each subscription receives every
// message.
type SubscriberConfig struct {
	// Group is the consumer group that shares the messages and commits acks to the Log. If it is
	// empty, each subscription receives all messages, including those published before it started.
	Group string
	// GracePeriod is how long a handler may keep running, and still ack, after its partition is
	// revoked or the subscription ends. After that, the message's context is canceled and the
	// message is redelivered to another subscription. The default is DefaultGracePeriod. It is
	// ignored without a Group.
	GracePeriod time.Duration
	// NackDelay is the delay before a nacked message is redelivered. It doubles with each further
	// nack of that message, up to 30 s. The default is DefaultNackDelay; a negative value means no delay.
	NackDelay time.Duration
	// Topic is the configuration that SubscribeInitialize passes to leat.OpenTopic.
	Topic leat.TopicConfig
	// Options are passed to Log.JoinGroup. Without a Group they are passed to Log.NewConsumer, and
	// each must be a leat.ConsumerOption. OnRevoked and OnLost have no effect, because the
	// subscriber sets its own.
	Options []leat.GroupOption
	// Logger receives errors. If it is nil, they go to [slog.Default].
	Logger watermill.LoggerAdapter
}

func (c SubscriberConfig) withDefaults() SubscriberConfig {
	if c.GracePeriod == 0 {
		c.GracePeriod = DefaultGracePeriod
	}
	if c.Group == "" {
		c.GracePeriod = 0
	}
	if c.NackDelay == 0 {
		c.NackDelay = DefaultNackDelay
	}
	if c.Logger == nil {
		c.Logger = watermill.NewSlogLogger(slog.Default())
	}
	return c
}

func (c *SubscriberConfig) validate() error {
	if c.GracePeriod < 0 {
		return fmt.Errorf("leatwatermill: GracePeriod %v: must not be negative", c.GracePeriod)
	}
	if c.Group != "" {
		return nil
	}
	for _, o := range c.Options {
		if _, ok := o.(leat.ConsumerOption); !ok && o != nil {
			return errors.New("leatwatermill: Options: an option requires a consumer group; set Group")
		}
	}
	return nil
}

// Subscriber delivers messages from the topics of a Log. It is safe for concurrent use.
type Subscriber struct {
	log *leat.Log
	cfg SubscriberConfig

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	mu      sync.Mutex
	closed  bool
	errs    []error        // errors of subscriptions ended by Close
	running sync.WaitGroup // counts subscriptions; call Add only with mu held and closed false
}

var (
	_ message.Subscriber           = (*Subscriber)(nil)
	_ message.SubscribeInitializer = (*Subscriber)(nil)
)

// NewSubscriber returns a Subscriber. Call Close to stop it. Closing the Log also ends its
// subscriptions.
func NewSubscriber(log *leat.Log, cfg SubscriberConfig) (*Subscriber, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Subscriber{log: log, cfg: cfg.withDefaults()}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// SubscribeInitialize creates the topic if it does not exist. It treats an existing topic like
// leat.OpenTopic, and returns its errors, or leat.ErrClosed after Close.
func (s *Subscriber) SubscribeInitialize(topic string) error {
	_, err := leat.OpenTopic(s.ctx, s.log, topic, leat.BytesCodec(), leat.BytesCodec(), s.cfg.Topic)
	if err != nil && s.ctx.Err() != nil {
		return leat.ErrClosed
	}
	return err
}

// Subscribe returns a channel of the topic's messages. The channel is closed when ctx is done or
// the Subscriber or Log is closed. Each partition delivers its next message only after the previous
// one is acked.
//
// A message's context derives from ctx. It is also canceled when the message is acked or nacked, or
// its partition is lost.
//
// With a Group, the topic need not exist yet. Without a Group, Subscribe returns
// leat.ErrUnknownTopic if the topic does not exist. After Close it returns leat.ErrClosed. Other
// errors come from Log.JoinGroup and Log.NewConsumer.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil, leat.ErrClosed
	}
	s.running.Add(1)
	s.mu.Unlock()

	sub, err := s.open(ctx, topic)
	if err != nil {
		s.running.Done()
		return nil, err
	}
	go func() {
		defer s.running.Done()
		defer close(sub.out)
		if err := sub.run(); err != nil {
			s.reportError(topic, err)
		}
	}()
	return sub.out, nil
}

// reportError saves a subscription's error for Close to return, or logs it if Close has not been
// called.
func (s *Subscriber) reportError(topic string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		s.errs = append(s.errs, err)
		return
	}
	s.cfg.Logger.Error("Subscription ended with an error", err, watermill.LogFields{"topic": topic, "group": s.cfg.Group})
}

// Close ends all subscriptions, commits acked messages, and blocks until the subscriptions'
// channels are closed. It cancels message contexts immediately and waits up to GracePeriod for
// acks. It may be called more than once.
func (s *Subscriber) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	s.running.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.errs...)
}

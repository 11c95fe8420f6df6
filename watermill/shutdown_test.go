package leatwatermill_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	leatwatermill "github.com/leatlog/leat/watermill"
)

// A router stops while its handler runs, and another one takes over. The message gets one output, and is not poisoned.
func TestShutdownPoisonsNoMessage(t *testing.T) {
	type deployment struct {
		router *message.Router
		sub    *leatwatermill.Subscriber
		cancel func()
	}
	stops := map[string]func(deployment) error{
		"router":     func(d deployment) error { return d.router.Close() },
		"subscriber": func(d deployment) error { return d.sub.Close() },
		"context":    func(d deployment) error { d.cancel(); return nil },
	}
	// The first call of the handler does one of these.
	interrupted := map[string]func(context.Context, *leat.Log, message.Subscriber) error{
		"succeeds": func(ctx context.Context, _ *leat.Log, _ message.Subscriber) error { <-ctx.Done(); return nil },
		"exceeds grace": func(ctx context.Context, _ *leat.Log, sub message.Subscriber) error {
			<-ctx.Done()
			return sub.Close() // waits for the grace period
		},
		"loses its owner": func(context.Context, *leat.Log, message.Subscriber) error {
			return fmt.Errorf("scan: %v", leat.ErrUnavailable)
		},
		"calls the Log": func(ctx context.Context, log *leat.Log, _ message.Subscriber) error {
			<-ctx.Done()
			return log.Update(ctx, func(*leat.Tx) error { return nil })
		},
	}
	for stopName, stop := range stops {
		for name, first := range interrupted {
			for _, dialed := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/dialed=%t", stopName, name, dialed), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						log := leattest.New(t, leattest.WithoutLeakCheck())
						if dialed {
							log = leattest.Dial(t, log)
						}
						for _, topic := range []string{"in", "out", "poison"} {
							_, err := log.CreateTopic(t.Context(), topic, leat.TopicConfig{Partitions: 1})
							require.NoError(t, err)
						}
						shared := newPublisher(t, log, leatwatermill.PublisherConfig{})
						require.NoError(t, shared.Publish("in", message.NewMessage("1", nil)))
						var called atomic.Bool
						for range 2 {
							ctx, cancel := context.WithCancel(t.Context())
							defer cancel()
							router, err := message.NewRouter(message.RouterConfig{}, nil)
							require.NoError(t, err)
							poison, err := middleware.PoisonQueue(shared, "poison")
							require.NoError(t, err)
							pub := newPublisher(t, log, leatwatermill.PublisherConfig{})
							sub := newSubscriber(t, log, leatwatermill.SubscriberConfig{Group: "g", GracePeriod: time.Second})
							router.AddHandler("h", "in", sub, "out", pub, func(m *message.Message) (_ []*message.Message, err error) {
								if !called.Swap(true) {
									err = first(m.Context(), log, sub)
								}
								return []*message.Message{message.NewMessage("2", nil)}, err
							}).AddMiddleware(poison, pub.Transactional)
							ran := make(chan error, 1)
							go func() { ran <- router.Run(ctx) }()
							time.Sleep(5 * time.Second)
							require.NoError(t, errors.Join(stop(deployment{router, sub, cancel}), <-ran, sub.Close()))
						}
						for topic, want := range map[string]int64{"out": 1, "poison": 0} {
							c, err := log.NewConsumer(leat.Assign(topic))
							require.NoError(t, err)
							synctest.Wait()
							require.Equal(t, want, c.Lag()[leat.TopicPartition{Topic: topic}], topic)
						}
					})
				})
			}
		}
	}
}

package leatwatermill_test

import (
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	leatwatermill "github.com/leatlog/leat/watermill"
)

// TestMiddlewarePairs runs every ordered pair of the standard middlewares and Transactional around
// handlers that succeed, fail once, or fail always. The output or the poisoned message is stored, and the
// partition advances to the next message.
func TestMiddlewarePairs(t *testing.T) {
	log := openLog(t)
	pub := newPublisher(t, log, leatwatermill.PublisherConfig{})
	create := func(topic string) string {
		_, err := log.CreateTopic(t.Context(), topic, leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		return topic
	}
	require.NoError(t, pub.Publish(create("in"), message.NewMessage("good", nil), message.NewMessage("flaky", nil), message.NewMessage("bad", nil), message.NewMessage("last", nil)))
	errBad := errors.New("bad message")
	all := map[string]message.HandlerMiddleware{
		"Timeout":        middleware.Timeout(time.Hour),
		"ExpiredTimeout": middleware.Timeout(0),
		"InstantAck":     middleware.InstantAck,
		"Retry":          middleware.Retry{MaxRetries: 1}.Middleware,
		"Transactional":  pub.Transactional,
		"Others": func(h message.HandlerFunc) message.HandlerFunc { // middleware that neither acks nor changes the context
			for _, wrap := range []message.HandlerMiddleware{
				middleware.Recoverer, middleware.CorrelationID, middleware.Duplicator, middleware.RandomFail(-1), middleware.RandomPanic(-1),
				middleware.NewIgnoreErrors(nil).Middleware, middleware.NewThrottle(1000, time.Second).Middleware,
				(&middleware.DelayOnError{}).Middleware,
				middleware.NewCircuitBreaker(gobreaker.Settings{ReadyToTrip: func(gobreaker.Counts) bool { return false }}).Middleware,
			} {
				h = wrap(h)
			}
			return h
		},
	}
	names := slices.Sorted(maps.Keys(all))
	for _, outer := range names {
		for _, inner := range names {
			if outer == inner {
				continue
			}
			t.Run(outer+"_"+inner, func(t *testing.T) {
				out := create(outer + "-" + inner)
				pub := newPublisher(t, log, leatwatermill.PublisherConfig{}) // the router closes it
				all["Transactional"] = pub.Transactional
				poison, err := middleware.PoisonQueue(pub, out)
				require.NoError(t, err)
				router, err := message.NewRouter(message.RouterConfig{}, nil)
				require.NoError(t, err)
				sub := newSubscriber(t, log, leatwatermill.SubscriberConfig{Group: out, NackDelay: time.Millisecond})
				var failed atomic.Bool
				router.AddHandler("h", "in", sub, out, pub, func(m *message.Message) ([]*message.Message, error) {
					if m.UUID == "bad" || m.UUID == "flaky" && !failed.Swap(true) {
						return nil, errBad
					}
					if outer == "InstantAck" || inner == "InstantAck" {
						<-m.Context().Done()
					}
					output := m.CopyWithContext()
					output.Metadata.Set("result", "processed")
					return []*message.Message{output}, nil
				}).AddMiddleware(poison, all[outer], all[inner])
				ran := make(chan error, 1)
				go func() { ran <- router.Run(t.Context()) }()
				defer func() { require.NoError(t, errors.Join(router.Close(), <-ran)) }()

				results := subscribe(t, newSubscriber(t, log, leatwatermill.SubscriberConfig{}), out)
				hang := time.After(time.Minute)
				for seen := map[string]bool{}; len(seen) < 4; {
					select {
					case m := <-results:
						seen[m.UUID] = true
						// If the context is done, Retry gives up without running the handler.
						if skipped := inner == "Retry" && (outer == "ExpiredTimeout" || outer == "InstantAck"); !skipped && (m.UUID == "good" || m.UUID == "last") {
							require.Equal(t, "processed", m.Metadata.Get("result"), m.Metadata)
						}
						m.Ack()
					case <-hang:
						t.Fatalf("only these messages were stored: %v", seen)
					}
				}
			})
		}
	}
}

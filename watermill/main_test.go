package leatwatermill_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/leatlog/leat"
	leatwatermill "github.com/leatlog/leat/watermill"
)

func openLog(t *testing.T) *leat.Log {
	t.Helper()
	log, err := leat.Open(t.Context(), leat.Config{InMemory: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	return log
}

// openTopic returns a Log with a topic of n partitions, and checks for leaked goroutines when the
// test ends. Watermill's own test suite leaks goroutines and cannot use it.
func openTopic(t *testing.T, topic string, n int) *leat.Log {
	t.Helper()
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, before) })
	log := openLog(t)
	_, err := log.CreateTopic(t.Context(), topic, leat.TopicConfig{Partitions: n})
	require.NoError(t, err)
	return log
}

func newPublisher(t *testing.T, log *leat.Log, cfg leatwatermill.PublisherConfig) *leatwatermill.Publisher {
	t.Helper()
	pub, err := leatwatermill.NewPublisher(log, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, pub.Close()) })
	return pub
}

func newSubscriber(t *testing.T, log *leat.Log, cfg leatwatermill.SubscriberConfig) *leatwatermill.Subscriber {
	t.Helper()
	sub, err := leatwatermill.NewSubscriber(log, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, sub.Close()) })
	return sub
}

func subscribe(t *testing.T, sub *leatwatermill.Subscriber, topic string) <-chan *message.Message {
	t.Helper()
	messages, err := sub.Subscribe(t.Context(), topic)
	require.NoError(t, err)
	return messages
}

package leatwatermill_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	leatwatermill "github.com/leatlog/leat/watermill"
)

// TestTransactional covers a handler that fails at first, and a middleware that fails after the
// output is stored.
func TestTransactional(t *testing.T) {
	log := openTopic(t, "orders", 1)
	_, err := log.CreateTopic(t.Context(), "invoices", leat.TopicConfig{})
	require.NoError(t, err)
	pub := newPublisher(t, log, leatwatermill.PublisherConfig{})
	for _, order := range []string{"a", "b", "c", "d"} {
		require.NoError(t, pub.Publish("orders", message.NewMessage("", []byte(order))))
	}

	runs := make(map[string]int) // one partition, so handlers never run concurrently
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	sub := newSubscriber(t, log, leatwatermill.SubscriberConfig{Group: "billing", NackDelay: time.Millisecond})
	router.AddHandler("invoices", "orders", sub, "invoices", pub, func(m *message.Message) ([]*message.Message, error) {
		runs[string(m.Payload)]++
		invoices := []*message.Message{message.NewMessage("", append([]byte("for "), m.Payload...))}
		if string(m.Payload) == "b" && runs["b"] == 1 {
			return invoices, errors.New("not yet")
		}
		return invoices, nil
	}).AddMiddleware(func(next message.HandlerFunc) message.HandlerFunc {
		return func(m *message.Message) ([]*message.Message, error) {
			produced, err := next(m)
			if string(m.Payload) == "c" {
				err = errors.New("too late")
			}
			return produced, err
		}
	}, pub.Transactional)
	ran := make(chan error, 1)
	go func() { ran <- router.Run(t.Context()) }()

	invoices, err := log.NewConsumer(leat.Assign("invoices"))
	require.NoError(t, err)
	var got []string
	for r, err := range invoices.Records(t.Context()) {
		require.NoError(t, err)
		if got = append(got, string(r.Value)); len(got) == 4 {
			break
		}
	}
	require.Equal(t, []string{"for a", "for b", "for c", "for d"}, got)
	offsets, err := log.GroupOffsets(t.Context(), "billing")
	require.NoError(t, err)
	require.Equal(t, leat.Offset(4), offsets[leat.TopicPartition{Topic: "orders"}].Offset, "committed with the last invoice")
	require.NoError(t, router.Close())
	require.NoError(t, <-ran)
	require.Equal(t, map[string]int{"a": 1, "b": 2, "c": 1, "d": 1}, runs)
	require.Equal(t, int64(0), lag(t, invoices), "there are no more invoices")
}

func lag(t *testing.T, c *leat.Consumer) (sum int64) {
	t.Helper()
	for _, n := range c.Lag() {
		sum += n
	}
	return sum
}

func TestTransactionalWithoutGroup(t *testing.T) {
	pub := newPublisher(t, openTopic(t, "orders", 1), leatwatermill.PublisherConfig{})
	handler := pub.Transactional(func(*message.Message) ([]*message.Message, error) {
		t.Error("the handler runs")
		return nil, nil
	})
	_, err := handler(message.NewMessage("", nil))
	require.ErrorContains(t, err, "requires messages from a leatwatermill.Subscriber")
}

func TestPublishRejectsInvalidInput(t *testing.T) {
	log := openTopic(t, "orders", 1)
	pub := newPublisher(t, log, leatwatermill.PublisherConfig{})
	require.ErrorIs(t, pub.Publish("none", message.NewMessage("1", nil)), leat.ErrUnknownTopic)
	m := message.NewMessage("1", nil)
	m.Metadata.Set(leatwatermill.UUIDHeader, "2")
	require.ErrorContains(t, pub.Publish("orders", message.NewMessage("0", nil), m), "use another name")
	require.NoError(t, pub.Publish("orders"))
	require.NoError(t, pub.Close())
	require.ErrorIs(t, pub.Publish("orders", message.NewMessage("3", nil)), leat.ErrClosed)
	topic, err := log.Topic(t.Context(), "orders")
	require.NoError(t, err)
	infos, err := topic.PartitionInfos(t.Context())
	require.NoError(t, err)
	require.Zero(t, infos[0].Records)
}

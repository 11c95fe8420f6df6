package leatwatermill_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	leatwatermill "github.com/leatlog/leat/watermill"
)

// TestRecord reads records written by a plain producer and by a Publisher.
func TestRecord(t *testing.T) {
	log := openTopic(t, "orders", 1)
	producer, err := log.NewProducer()
	require.NoError(t, err)
	want := leat.Record{Topic: "orders", Key: []byte("ada"), Timestamp: time.UnixMilli(1_000_000_000_000).UTC(),
		Headers: []leat.Header{{Key: "kind", Value: []byte("gift")}}}
	_, err = producer.ProduceSync(t.Context(), want)
	require.NoError(t, err)
	pub := newPublisher(t, log, leatwatermill.PublisherConfig{})
	sent := message.NewMessage("1", []byte("two lamps"))
	sent.Metadata.Set("b", "2")
	sent.Metadata.Set("a", "1")
	require.NoError(t, pub.Publish("orders", sent))

	messages := subscribe(t, newSubscriber(t, log, leatwatermill.SubscriberConfig{}), "orders")
	m := <-messages
	require.Empty(t, m.UUID)
	require.Nil(t, m.Payload)
	require.Equal(t, message.Metadata{"kind": "gift"}, m.Metadata)
	r, ok := leatwatermill.RecordOf(m)
	require.True(t, ok)
	require.Equal(t, want.Key, r.Key)
	require.True(t, want.Timestamp.Equal(r.Timestamp))
	require.True(t, m.Ack())

	m = <-messages
	require.True(t, sent.Equals(m))
	r, _ = leatwatermill.RecordOf(m)
	require.Equal(t, leat.Offset(1), r.Offset)
	require.Equal(t, []leat.Header{{Key: leatwatermill.UUIDHeader, Value: []byte("1")}, {Key: "a", Value: []byte("1")}, {Key: "b", Value: []byte("2")}}, r.Headers)
	_, ok = leatwatermill.RecordOf(sent)
	require.False(t, ok)
}

func TestSubscriberRejectsInvalidInput(t *testing.T) {
	log := openTopic(t, "orders", 1)
	_, err := leatwatermill.NewSubscriber(log, leatwatermill.SubscriberConfig{Options: []leat.GroupOption{leat.WithClientID("a")}})
	require.ErrorContains(t, err, "requires a consumer group; set Group")
	_, err = leatwatermill.NewSubscriber(log, leatwatermill.SubscriberConfig{GracePeriod: -1, Group: "billing"})
	require.ErrorContains(t, err, "GracePeriod")

	sub := newSubscriber(t, log, leatwatermill.SubscriberConfig{Options: []leat.GroupOption{leat.StartAt(leat.Latest), nil}})
	_, err = sub.Subscribe(t.Context(), "none")
	require.ErrorIs(t, err, leat.ErrUnknownTopic)
	require.NoError(t, sub.SubscribeInitialize("orders"), "the topic already exists")
	require.NoError(t, sub.Close())
	_, err = sub.Subscribe(t.Context(), "orders")
	require.ErrorIs(t, err, leat.ErrClosed)
	require.ErrorIs(t, sub.SubscribeInitialize("others"), leat.ErrClosed)

	sub = newSubscriber(t, log, leatwatermill.SubscriberConfig{Group: "billing", Options: []leat.GroupOption{leat.Assign("orders")}})
	_, err = sub.Subscribe(t.Context(), "orders")
	require.ErrorAs(t, err, new(*leat.ConfigError))
}

// TestLogCloses closes the Log while one subscription is idle and another has a message in flight.
func TestLogCloses(t *testing.T) {
	log := openTopic(t, "orders", 1)
	require.NoError(t, newPublisher(t, log, leatwatermill.PublisherConfig{}).Publish("orders", message.NewMessage("1", nil)))
	waits := subscribe(t, newSubscriber(t, log, leatwatermill.SubscriberConfig{Options: []leat.GroupOption{leat.StartAt(leat.Latest)}}), "orders")
	works := subscribe(t, newSubscriber(t, log, leatwatermill.SubscriberConfig{Group: "billing", GracePeriod: time.Millisecond}), "orders")
	m := <-works
	require.NoError(t, log.Close())
	for range waits {
		t.Error("a message comes")
	}
	for range works {
		t.Error("another message comes")
	}
	<-m.Context().Done()
}

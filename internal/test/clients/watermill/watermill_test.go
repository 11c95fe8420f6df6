// Package watermill tests that leat's Watermill Pub/Sub and Watermill's own Kafka Pub/Sub exchange
// messages in both directions.
package watermill

import (
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	leatwatermill "github.com/leatlog/leat/watermill"
)

func TestInteroperatesWithKafkaPubSub(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.AutoCreateTopics = true }), leattest.WithoutLeakCheck())
	brokers := []string{leattest.ServeKafka(t, log)}

	theirs, err := kafka.NewPublisher(kafka.PublisherConfig{Brokers: brokers, Marshaler: kafka.DefaultMarshaler{}}, watermill.NopLogger{})
	require.NoError(t, err)
	defer theirs.Close()
	ours, err := leatwatermill.NewPublisher(log, leatwatermill.PublisherConfig{})
	require.NoError(t, err)
	sent := message.NewMessage("id-1", []byte("hello"))
	sent.Metadata.Set("a", "b")
	require.NoError(t, theirs.Publish("to-us", sent))
	require.NoError(t, ours.Publish("to-them", sent))

	us, err := leatwatermill.NewSubscriber(log, leatwatermill.SubscriberConfig{Group: "us"})
	require.NoError(t, err)
	defer us.Close()
	oldest := kafka.DefaultSaramaSubscriberConfig()
	oldest.Consumer.Offsets.Initial = sarama.OffsetOldest // include messages sent before subscribing
	them, err := kafka.NewSubscriber(kafka.SubscriberConfig{Brokers: brokers, OverwriteSaramaConfig: oldest, Unmarshaler: kafka.DefaultMarshaler{}, ConsumerGroup: "them"}, watermill.NopLogger{})
	require.NoError(t, err)
	defer them.Close()
	for topic, sub := range map[string]message.Subscriber{"to-us": us, "to-them": them} {
		messages, err := sub.Subscribe(t.Context(), topic)
		require.NoError(t, err)
		got := <-messages
		require.True(t, got.Equals(sent), "%s: %+v", topic, got)
		got.Ack()
	}
}

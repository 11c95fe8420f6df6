package leatwatermill_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	leatwatermill "github.com/leatlog/leat/watermill"
)

func TestNackedMessageBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		_, err := log.CreateTopic(t.Context(), "orders", leat.TopicConfig{})
		require.NoError(t, err)
		pub := newPublisher(t, log, leatwatermill.PublisherConfig{})
		require.NoError(t, pub.Publish("orders", message.NewMessage("1", nil), message.NewMessage("2", nil)))
		messages := subscribe(t, newSubscriber(t, log, leatwatermill.SubscriberConfig{NackDelay: 10 * time.Second}), "orders")
		for range 2 {
			m := <-messages
			for _, seconds := range []time.Duration{10, 20, 30, 30} {
				nacked := time.Now()
				m.Nack()
				m = <-messages
				require.Equal(t, seconds*time.Second, time.Since(nacked))
			}
			m.Ack()
		}
	})
}

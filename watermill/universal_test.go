package leatwatermill_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	leatwatermill "github.com/leatlog/leat/watermill"
)

// byPayload uses the payload as the key, so that equal payloads stay in order.
func byPayload(_ string, m *message.Message) []byte { return m.Payload }

// universal runs Watermill's standard Pub/Sub test suite. Publishers and subscribers are assigned
// round-robin to logs, which is either one Log or the nodes of a cluster.
func universal(t *testing.T, features tests.Features, pub leatwatermill.PublisherConfig, sub leatwatermill.SubscriberConfig, logs ...*leat.Log) {
	features.ForceShort = features.ForceShort || !testenv.Soak()
	features.Persistent = true
	sub.NackDelay = -1 // the suite nacks a message so often that any doubling delay can exceed its timeout
	sub.Topic = leat.TopicConfig{Partitions: 8}
	var created atomic.Uint32 // tests run in parallel
	next := func() *leat.Log { return logs[int(created.Add(1))%len(logs)] }
	make := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		sub := sub
		sub.Group = group
		if strings.Contains(t.Name(), "/TestMessageCtx/") {
			sub.GracePeriod = 10 * time.Millisecond // the suite closes subscribers with unacked messages
		}
		p, err := leatwatermill.NewPublisher(next(), pub)
		require.NoError(t, err)
		s, err := leatwatermill.NewSubscriber(next(), sub)
		require.NoError(t, err)
		return p, s
	}
	tests.TestPubSub(t, features, func(t *testing.T) (message.Publisher, message.Subscriber) { return make(t, sub.Group) }, make)
}

// TestGroup checks that each message goes to one handler, in order per key.
func TestGroup(t *testing.T) {
	universal(t, tests.Features{ConsumerGroups: true, ExactlyOnceDelivery: true, GuaranteedOrder: true},
		leatwatermill.PublisherConfig{Key: byPayload}, leatwatermill.SubscriberConfig{Group: "test"}, openLog(t))
}

// TestGroupWithoutKeys spreads messages over all partitions. Setting ExactlyOnceDelivery would skip
// two tests.
func TestGroupWithoutKeys(t *testing.T) {
	universal(t, tests.Features{ConsumerGroups: true}, leatwatermill.PublisherConfig{}, leatwatermill.SubscriberConfig{Group: "test"}, openLog(t))
}

func TestNoGroup(t *testing.T) {
	universal(t, tests.Features{GuaranteedOrder: true, NewSubscriberReceivesOldMessages: true},
		leatwatermill.PublisherConfig{Key: byPayload}, leatwatermill.SubscriberConfig{}, openLog(t))
}

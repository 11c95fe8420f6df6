package leatwatermill_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	leatwatermill "github.com/leatlog/leat/watermill"
)

// TestOneHandler starts and stops subscriptions while they handle messages, and checks that each
// message is handled exactly once and in order per key.
func TestOneHandler(t *testing.T) {
	const keys, each, members = 40, 50, 4
	log := openTopic(t, "orders", 8)
	pub := newPublisher(t, log, leatwatermill.PublisherConfig{
		Key: func(_ string, m *message.Message) []byte { return m.Payload }})
	for i := range each {
		var ms []*message.Message
		for key := range keys {
			m := message.NewMessage(fmt.Sprint(key, "/", i), []byte(strconv.Itoa(key)))
			m.Metadata.Set("number", strconv.Itoa(i))
			ms = append(ms, m)
		}
		require.NoError(t, pub.Publish("orders", ms...))
	}

	var mu sync.Mutex
	next := make(map[string]int) // messages handled, by key
	handled := 0
	all, done := context.WithCancel(t.Context())
	defer done()
	handle := func(m *message.Message) {
		mu.Lock()
		defer mu.Unlock()
		assert.Equal(t, strconv.Itoa(next[string(m.Payload)]), m.Metadata.Get("number"), "the next of key %s", m.Payload)
		next[string(m.Payload)]++
		if handled++; handled == keys*each {
			done()
		}
	}

	var wg sync.WaitGroup
	for i := range members {
		wg.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(i)))
			for all.Err() == nil {
				sub, err := leatwatermill.NewSubscriber(log, leatwatermill.SubscriberConfig{Group: "billing"})
				if !assert.NoError(t, err) {
					return
				}
				messages, err := sub.Subscribe(t.Context(), "orders")
				if !assert.NoError(t, err) {
					return
				}
				var closing sync.WaitGroup
				leave := sync.OnceFunc(func() { closing.Go(func() { assert.NoError(t, sub.Close()) }) })
				stop := context.AfterFunc(all, leave)
				for left := 1 + random.IntN(100); ; left-- {
					if left == 0 {
						leave() // with messages in flight
					}
					m, ok := <-messages
					if !ok {
						break
					}
					handle(m)
					m.Ack()
				}
				if stop() {
					leave()
				}
				closing.Wait()
			}
		})
	}
	wg.Wait()
	require.Equal(t, keys*each, handled)
}

// TestGracePeriod revokes a partition whose handler never finishes.
func TestGracePeriod(t *testing.T) {
	log := openTopic(t, "orders", 2)
	pub := newPublisher(t, log, leatwatermill.PublisherConfig{
		Key: func(_ string, m *message.Message) []byte { return m.Payload }})
	for i := range 20 { // enough to reach both partitions
		require.NoError(t, pub.Publish("orders", message.NewMessage(strconv.Itoa(i), []byte(strconv.Itoa(i)))))
	}
	cfg := leatwatermill.SubscriberConfig{Group: "billing", GracePeriod: 10 * time.Millisecond}
	slow := subscribe(t, newSubscriber(t, log, cfg), "orders")
	atWork := map[string]*message.Message{}
	for range 2 {
		m := <-slow
		atWork[m.UUID] = m
	}
	other := <-subscribe(t, newSubscriber(t, log, cfg), "orders")
	lost := atWork[other.UUID]
	require.NotNil(t, lost, "the new owner starts with the unacked message")
	<-lost.Context().Done()
	delete(atWork, other.UUID)
	for _, kept := range atWork {
		require.NoError(t, kept.Context().Err())
		require.True(t, kept.Ack())
	}
	require.True(t, lost.Ack(), "a late ack has no effect")
	require.True(t, other.Ack())
}

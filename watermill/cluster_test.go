package leatwatermill_test

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
	leatwatermill "github.com/leatlog/leat/watermill"
)

// TestCluster runs a router on each of three nodes, and checks that each order gets exactly one
// invoice while one of the nodes goes down.
func TestCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck()) // Watermill's router leaks goroutines
		for _, topic := range []string{"orders", "invoices"} {
			_, err := c.Node(1).CreateTopic(t.Context(), topic, leat.TopicConfig{Partitions: 6})
			require.NoError(t, err)
		}
		const orders = 300
		pub := newPublisher(t, c.Node(1), leatwatermill.PublisherConfig{})
		publish := func(from, to int) {
			var ms []*message.Message
			for i := from; i < to; i++ {
				ms = append(ms, message.NewMessage(strconv.Itoa(i), []byte(strconv.Itoa(i))))
			}
			require.NoError(t, pub.Publish("orders", ms...))
		}
		publish(0, orders/2)

		routers := make([]*message.Router, 3)
		ended := make(chan error, len(routers))
		for i := range routers {
			p := newPublisher(t, c.Node(i+1), leatwatermill.PublisherConfig{})
			s := newSubscriber(t, c.Node(i+1), leatwatermill.SubscriberConfig{Group: "billing"})
			r, err := message.NewRouter(message.RouterConfig{}, nil)
			require.NoError(t, err)
			r.AddHandler("bill", "orders", s, "invoices", p, func(m *message.Message) ([]*message.Message, error) {
				return []*message.Message{message.NewMessage(m.UUID, m.Payload)}, nil
			}).AddMiddleware(p.Transactional)
			routers[i] = r
			go func() { ended <- r.Run(t.Context()) }() // awaited below
		}
		invoices, err := c.Node(2).NewConsumer(leat.Assign("invoices"))
		require.NoError(t, err)
		created := map[string]int{}
		await := func(n int) {
			for r, err := range invoices.Records(t.Context()) {
				require.NoError(t, err)
				if created[string(r.Value)]++; len(created) == n {
					return
				}
			}
		}
		await(orders / 2)
		require.NoError(t, routers[2].Close())
		c.Stop(3)
		publish(orders/2, orders)
		await(orders)
		for _, r := range routers[:2] {
			require.NoError(t, r.Close())
		}
		for range routers {
			require.NoError(t, <-ended)
		}
		for r, err := range invoices.RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			created[string(r.Value)]++
		}
		for order, n := range created {
			require.Equal(t, 1, n, "invoices of order %s", order)
		}
	})
}

// TestGroupOnNodes runs Watermill's test suite with publishers and subscribers on all nodes of a
// cluster.
func TestGroupOnNodes(t *testing.T) {
	testenv.SoakOnly(t, "Watermill's suite has subtests, so the cluster uses the real clock")
	c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck())
	universal(t, tests.Features{ConsumerGroups: true, ExactlyOnceDelivery: true, GuaranteedOrder: true, ForceShort: true},
		leatwatermill.PublisherConfig{Key: byPayload}, leatwatermill.SubscriberConfig{Group: "test"}, c.Node(1), c.Node(2), c.Node(3))
}

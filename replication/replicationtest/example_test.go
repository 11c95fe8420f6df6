package replicationtest_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
)

// testFailover shows a typical failover test: the partition leader loses power, and the
// acknowledged record survives.
func testFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // virtual time: elections and timeouts take no real time
		c := replicationtest.NewCluster(t, 3) // closed when the test ends
		if _, err := c.Node(1).CreateTopic(t.Context(), "orders", leat.TopicConfig{}); err != nil {
			t.Fatal(err)
		}
		leader := c.Leader("orders", 0)
		other := c.Node(1 + leader%3)
		p, err := other.NewProducer()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.ProduceSync(t.Context(), leat.Record{Topic: "orders", Value: []byte("kept")}); err != nil {
			t.Fatal(err)
		}
		c.Kill(leader)
		consumer, err := other.NewConsumer(leat.Assign("orders"), leat.StartAt(leat.Earliest))
		if err != nil {
			t.Fatal(err)
		}
		records, err := consumer.Poll(t.Context(), 1)
		if err != nil || len(records) != 1 || string(records[0].Value) != "kept" {
			t.Errorf("got %d records, error %v; want the one that was kept", len(records), err)
		}
		c.Start(leader) // the old leader catches up
	})
}

func ExampleNewCluster() {
	tests := map[string]func(*testing.T){"TestFailover": testFailover}
	fmt.Println(len(tests), "test")
	// Output: 1 test
}

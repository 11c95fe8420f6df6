package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestClusterReassign moves a topic that shares shards with another topic and with
// __consumer_offsets.
func TestClusterReassign(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		// Make the partitions of t start at a shard other than the first.
		c.must("", "topic", "create", "other", "--partitions", "5")
		c.must("a\nb\nc\n", "produce", "other")
		c.must("", "group", "reset", "g", "--topic", "other", "--to-latest", "--execute")
		c.must("", "topic", "create", "t", "--partitions", "12") // one for each shard

		// The plan keeps the load even, so the cluster's rebalancer does not undo it.
		reassign := func(flags ...string) []string {
			return append([]string{"cluster", "reassign", "t", "--to", "1,2,3"}, flags...)
		}
		require.Contains(t, c.must("", reassign()...), "nothing was moved; use --execute --other-topics to apply this plan")
		require.Contains(t, c.fail(reassign("--execute")...), "and would move too\nhint: use --other-topics")
		moved := parse[[]reassignment](t, c.must("", reassign("--execute", "--other-topics", "--json")...))
		topics := make(map[string]bool)
		for _, m := range moved {
			require.True(t, m.Executed)
			require.Equal(t, m.Topic != "t", m.Along)
			topics[m.Topic] = true
		}
		require.Equal(t, map[string]bool{"t": true, "other": true, "__consumer_offsets": true}, topics)
		require.Eventually(t, func() bool { return c.must("", reassign("--json")...) == "[]\n" }, 20*time.Second, 10*time.Millisecond,
			"nothing is left to move, once the metadata has propagated")
	})
}

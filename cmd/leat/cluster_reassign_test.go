package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestClusterReassign moves a topic whose shards have partitions of another one, and of the
// groups' offsets.
func TestClusterReassign(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		// The partitions of t begin at another shard than the first.
		c.must("", "topic", "create", "other", "--partitions", "5")
		c.must("a\nb\nc\n", "produce", "other")
		c.must("", "group", "reset", "g", "--topic", "other", "--to-latest", "--execute")
		c.must("", "topic", "create", "t", "--partitions", "12") // as many as there are shards

		// All nodes get as much as before: the cluster, which balances itself, leaves that.
		reassign := func(flags ...string) []string {
			return append([]string{"cluster", "reassign", "t", "--to", "1,2,3"}, flags...)
		}
		require.Contains(t, c.must("", reassign()...), "nothing was moved; --execute --other-topics does it")
		require.Contains(t, c.fail(reassign("--execute")...), "and would move along\nhint: --other-topics")
		moved := parse[[]reassignment](t, c.must("", reassign("--execute", "--other-topics", "--json")...))
		topics := make(map[string]bool)
		for _, m := range moved {
			require.True(t, m.Executed)
			require.Equal(t, m.Topic != "t", m.Along)
			topics[m.Topic] = true
		}
		require.Equal(t, map[string]bool{"t": true, "other": true, "__consumer_offsets": true}, topics)
		require.Eventually(t, func() bool { return c.must("", reassign("--json")...) == "[]\n" }, 20*time.Second, 10*time.Millisecond,
			"all is there; the node that is asked may be a moment behind")
	})
}

package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestClusterReplicate raises the replication factor of a three-node cluster from 2 to 3.
func TestClusterReplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		c.must("", "topic", "create", "t", "--partitions", "4")
		c.must("a\nb\nc\n", "produce", "t")
		replicas := func() (n int) {
			for _, b := range c.status().Brokers {
				n += b.Replicas
			}
			return n
		}
		require.Equal(t, 4*2, replicas())
		require.Equal(t, factorChange{2, 3}, parse[factorChange](t, c.must("", "cluster", "replicate", "3", "--json")))
		require.Eventually(t, func() bool { return replicas() == 4*3 }, 20*time.Second, 10*time.Millisecond) // any broker may respond
		require.Contains(t, c.fail("cluster", "replicate", "4"), "hint: each replica needs a broker that is up")
		require.Equal(t, "the default replication factor is 3 (was 3)\n", c.must("", "cluster", "replicate", "3"))
	})
}

// TestClusterReplicateElsewhere checks that the command fails on brokers that would not change
// existing partitions.
func TestClusterReplicateElsewhere(t *testing.T) {
	t.Parallel()
	onBrokers(t, func(t *testing.T, brokers string) {
		require.Contains(t, failLeat(t, exitFailed, "cluster", "replicate", "1", "--brokers", brokers), "hint: only a leat cluster")
	})
	for _, args := range [][]string{{}, {"x"}, {"0"}, {"1", "2"}} {
		failLeat(t, exitUsage, append([]string{"cluster", "replicate", "--brokers", "127.0.0.1:1"}, args...)...)
	}
}

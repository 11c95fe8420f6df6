package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// TestClusterJoin adds a process to a cluster of three, and restarts it.
func TestClusterJoin(t *testing.T) {
	testenv.SoakOnly(t, "runs four processes")
	t.Parallel()
	addrs := addrtest.FreeN(t, 8)
	nodes := startNodes(t, addrs)
	brokers := "--brokers=" + addrs[3]
	join := []string{"cluster", "join", "--json", "--dir", filepath.Join(t.TempDir(), "4"), "--listen", addrs[7], "--node-id", "4",
		"--raft-listen", addrs[6], brokers}
	four := startProcess(t, join...)
	require.Zero(t, four.end(t, syscall.SIGTERM), four.diagnostics())
	four = startProcess(t, join...) // the same command restarts the node
	mustLeat(t, "", "topic", "create", "t", "--partitions", "8", brokers)
	mustLeat(t, "", "cluster", "drain", "4", brokers)
	mustLeat(t, "", "cluster", "remove", "4", brokers)
	four.end(t, syscall.SIGTERM)
	for _, p := range nodes {
		require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
	}
}

// TestClusterDrainRemove drains and removes one of four nodes.
func TestClusterDrainRemove(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		c.AddNode()
		time.Sleep(time.Second) // until every node knows the new one
		c.must("", "topic", "create", "t", "--partitions", "8")
		require.Eventually(t, func() bool {
			return len(c.status().WithoutLeader) == 0
		}, 20*time.Second, 50*time.Millisecond)
		c.must("a\nb\nc\n", "produce", "t")
		status := func() map[int32]brokerStatus {
			all := make(map[int32]brokerStatus)
			for _, b := range c.status().Brokers {
				require.NotNil(t, b.Draining)
				all[b.ID] = b
			}
			return all
		}
		require.Len(t, status(), 4)
		require.Positive(t, status()[4].Replicas)
		require.Contains(t, c.fail("cluster", "remove", "4"), `drain it first, as with "leat cluster drain 4"`)
		require.Contains(t, c.fail("cluster", "remove", "9"), "BROKER_ID_NOT_REGISTERED")
		require.Contains(t, c.fail("cluster", "drain", "9"), "node 9 is not in the cluster")

		begun := parse[drainedNode](t, c.must("", "cluster", "drain", "4", "--wait=false", "--json"))
		require.True(t, begun.Draining)
		require.True(t, *status()[4].Draining)
		require.Contains(t, c.must("", "cluster", "status"), "draining")
		require.Equal(t, "node 4 is not draining\n", c.must("", "cluster", "drain", "4", "--cancel"))
		require.False(t, *status()[4].Draining)

		require.Equal(t, "node 4 is empty and can be removed: leat cluster remove 4\n", c.must("", "cluster", "drain", "4"))
		require.Eventually(t, func() bool { return status()[4].Replicas == 0 }, 20*time.Second, 10*time.Millisecond) // any broker may respond
		var removed removedNode
		require.NoError(t, json.Unmarshal([]byte(c.must("", "cluster", "remove", "4", "--json")), &removed))
		require.Equal(t, removedNode{4, true}, removed)
		require.Eventually(t, func() bool { return len(status()) == 3 }, 20*time.Second, 100*time.Millisecond)
		c.must("", "cluster", "drain", "3")
		stuck := parse[drainedNode](t, c.must("", "cluster", "drain", "2", "--wait=false", "--json"))
		require.Positive(t, stuck.ShardsLeft)
		require.Contains(t, stuck.Obstacle, "not enough active brokers for replication factor 2")
		require.Len(t, strings.Fields(c.must("", "consume", "t", "-n", "3")), 3)

		c.Kill(2)
		time.Sleep(15 * time.Second)
		refused := c.fail("cluster", "remove", "3")
		require.Contains(t, refused, "repair or decommission node 2")
		require.NotContains(t, refused, "leat cluster drain 3")
	})
}

// TestClusterDrainElsewhere checks that drain, remove and join fail on brokers that are not a leat
// cluster.
func TestClusterDrainElsewhere(t *testing.T) {
	t.Parallel()
	onBrokers(t, func(t *testing.T, brokers string) {
		id := fmt.Sprint(parse[clusterStatus](t, mustLeat(t, "", "cluster", "status", "--json", "--brokers", brokers)).Brokers[0].ID)
		if id == "0" { // 0 is not a valid leat node id
			id = "1"
		}
		failLeat(t, exitFailed, "cluster", "drain", id, "--brokers", brokers)
		require.Contains(t, failLeat(t, exitFailed, "cluster", "remove", id, "--brokers", brokers), "hint: ")
	})
	brokers := leattest.ServeKafka(t, newLog(t))
	require.Contains(t, failLeat(t, exitFailed, "cluster", "drain", "1", "--brokers", brokers), "hint: only a leat cluster")
	require.Contains(t, failLeat(t, exitFailed, "cluster", "remove", "1", "--brokers", brokers), "UnregisterBroker is not supported")
	join := []string{"cluster", "join", "--in-memory", "--raft-listen", "127.0.0.1:1", "--brokers", brokers}
	require.Contains(t, failLeat(t, exitUsage, join...), "require --node-id")
	require.Contains(t, failLeat(t, exitFailed, append(join, "--node-id", "4")...), "hint: --brokers must name nodes of a leat cluster")
	for _, args := range [][]string{{"drain"}, {"drain", "x"}, {"drain", "0"}, {"remove", "1", "2"}, {"drain", "1", "--cancel", "--wait"}} {
		failLeat(t, exitUsage, append(append([]string{"cluster"}, args...), "--brokers", "127.0.0.1:1")...)
	}
}

package replicationtest

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// absentNode is three nodes with short Raft logs and the topic "t". Node 3 is stopped.
type absentNode struct {
	*Cluster
	t      *testing.T
	inside sync.Map // node ID to seam.Node
}

func newAbsentNode(t *testing.T, replaceAfter time.Duration, capacity int64, topic leat.TopicConfig) *absentNode {
	a := &absentNode{t: t}
	a.Cluster = newMachines(t, 3, WithNodeConfig(func(id int, cfg *leat.Config) {
		cfg.Cluster = &replication.Config{HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout, ReplaceAfter: replaceAfter}
		seam.Of(cfg).RaftLogEntries = 16
		seam.Of(cfg).Opened = func(n seam.Node) { a.inside.Store(id, n) }
	}))
	for id := 1; id <= 3 && capacity > 0; id++ {
		a.sim.Disk(id).SetCapacity(capacity)
	}
	a.Start(1, 2, 3)
	_, err := a.Node(1).CreateTopic(t.Context(), "t", topic)
	require.NoError(t, err)
	a.produce(100, 10)
	a.awaitCaughtUp()
	a.Stop(3)
	return a
}

func (a *absentNode) produce(batches, size int) {
	p, err := a.Node(1).NewProducer()
	require.NoError(a.t, err)
	defer p.Close()
	for range batches {
		_, err := p.ProduceSync(a.t.Context(), leat.Record{Topic: "t", Key: []byte("k"), Value: make([]byte, size)})
		require.NoError(a.t, err)
	}
}

func (a *absentNode) at(id int) seam.Node {
	n, _ := a.inside.Load(id)
	return n.(seam.Node)
}

// awaitCaughtUp waits until the replica on node 3 equals that on node 1.
func (a *absentNode) awaitCaughtUp() {
	require.Eventually(a.t, func() bool {
		want, index, err := a.at(1).ShardHash(raftmeta.FirstShard)
		sum, applied, failed := a.at(3).ShardHash(raftmeta.FirstShard)
		return err == nil && failed == nil && index > 100 && applied == index && sum == want
	}, time.Minute, 100*time.Millisecond)
}

// awaitRetained waits until nodes 1 and 2 report retained bytes in [lo, hi].
func (a *absentNode) awaitRetained(lo, hi int64, within time.Duration) {
	a.t.Helper()
	deadline := time.Now().Add(within)
	for id := 1; id <= 2; {
		if n := a.Node(id).Metrics().Cluster.RaftLogRetainedBytes; lo <= n && n <= hi {
			id++
		} else {
			require.True(a.t, time.Now().Before(deadline), "node %d retains %d bytes, want %d to %d", id, n, lo, hi)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

// comeBack starts node 3, and returns the bytes of Raft snapshots that it needs to catch up.
func (a *absentNode) comeBack() int64 {
	a.Start(3)
	a.awaitCaughtUp()
	bytes, _ := simcluster.SnapshotBytes(a.t, a.at(3))
	return bytes
}

// The log outlasts deletions and restarts of the other nodes, and is released when the node is back.
func TestLogIsRetainedForAbsentNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsentNode(t, 0, 0, leat.TopicConfig{RetentionBytes: 1000})
		a.produce(200, 1000)
		topic, err := a.Node(1).Topic(t.Context(), "t")
		require.NoError(t, err)
		_, err = topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		a.awaitRetained(190_000, 300_000, 5*time.Second)
		a.Restart(1)
		a.Restart(2)
		a.produce(50, 10)
		a.awaitRetained(190_000, 300_000, 5*time.Second)
		require.Zero(t, a.comeBack())
		a.awaitRetained(0, 0, 5*time.Second)
	})
}

func TestLogIsReleasedAfterReplaceAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const after = 3 * simcluster.SessionTimeout
		a := newAbsentNode(t, after, 0, leat.TopicConfig{})
		a.produce(200, 10)
		time.Sleep(after - 2*time.Second)
		a.awaitRetained(10_000, 30_000, 0)
		a.awaitRetained(0, 0, 6*time.Second)
		require.Positive(t, a.comeBack())
	})
}

// The absence counts even while the log has no entries to remove, and the next absence counts from zero.
func TestAbsenceCountsWhileLogIsShort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const after = 3 * simcluster.SessionTimeout
		a := newAbsentNode(t, after, 0, leat.TopicConfig{})
		time.Sleep(after + simcluster.SessionTimeout + 2*time.Second)
		a.produce(100, 10)
		time.Sleep(2 * time.Second)
		a.awaitRetained(0, 0, 0)
		require.Positive(t, a.comeBack())
		time.Sleep(2 * time.Second)
		a.Stop(3)
		a.produce(100, 10)
		time.Sleep(2 * time.Second)
		a.awaitRetained(1, 30_000, 0)
	})
}

// Batches that compaction cannot remove count against the limit, which follows the free space.
func TestLogIsReleasedForDiskSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsentNode(t, 0, 64<<20, leat.TopicConfig{CleanupPolicy: leat.Compact})
		a.produce(200, 10_000)
		a.awaitRetained(2_000_000, 2_200_000, 5*time.Second)
		for id := 1; id <= 2; id++ {
			disk := a.sim.Disk(id)
			disk.SetCapacity(disk.Used() + 7<<20)
		}
		a.awaitRetained(0, 0, 5*time.Second)
		require.False(t, a.Node(1).Metrics().Storage.DiskFull)
		require.Positive(t, a.comeBack())
	})
}

// A dead node's vote moves to the fourth node, so the metadata survives the loss of a second voter.
// The node then returns, with or without a restart.
func TestDeadNodeLosesItsVote(t *testing.T) {
	t.Parallel()
	for _, isolated := range []bool{false, true} {
		t.Run(map[bool]string{false: "killed", true: "isolated"}[isolated], func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newMachines(t, 3, leattest.WithoutLeakCheck(), WithNodeConfig(func(_ int, cfg *leat.Config) {
					cfg.Cluster = &replication.Config{HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout, ReplaceAfter: 2 * simcluster.SessionTimeout}
				}))
				c.Start(1, 2, 3)
				c.AddNode()
				_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
				require.NoError(t, err)
				voters := func(by int) (nodes []uint64) {
					info, err := c.Node(by).ClusterInfo(t.Context())
					require.NoError(t, err)
					for _, s := range info.Shards {
						for _, r := range s.Replicas {
							if s.Kind == "metadata" && !s.Moving && r.State == "voter" {
								nodes = append(nodes, r.Node)
							}
						}
					}
					return slices.Sorted(slices.Values(nodes))
				}
				await := func(by int) {
					t.Helper()
					require.Eventually(t, func() bool { return slices.Equal(voters(by), []uint64{1, 3, 4}) }, time.Minute, 100*time.Millisecond)
				}
				if isolated {
					c.Isolate(2)
				} else {
					c.Kill(2)
				}
				await(1)
				c.Kill(3)
				_, err = c.Node(1).CreateTopic(t.Context(), "u", leat.TopicConfig{ReplicationFactor: 1})
				require.NoError(t, err)
				c.Start(3)

				if isolated {
					c.Rejoin(2)
				} else {
					c.Start(2)
				}
				await(2)
				c.Restart(2)
				_, err = c.Node(2).Topic(t.Context(), "u")
				require.NoError(t, err)
				require.NoError(t, c.Node(2).DeleteTopic(t.Context(), "u"))
			})
		})
	}
}

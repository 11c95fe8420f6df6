package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"

	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/replication"
)

// fillTopic creates a topic and produces to all its partitions.
func fillTopic(t testing.TB, l *leat.Log, topic string, partitions, records int) {
	t.Helper()
	_, err := l.CreateTopic(t.Context(), topic, leat.TopicConfig{Partitions: partitions})
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	for n := range records {
		p.Produce(t.Context(), leat.Record{Topic: topic, Key: fmt.Append(nil, n), Value: fmt.Append(nil, topic, n)}, func(_ leat.RecordMetadata, err error) {
			if err != nil {
				t.Errorf("record %d: %v", n, err)
			}
		})
	}
	require.NoError(t, p.Close())
}

// One of three nodes survives. It recovers with all acknowledged records, new nodes join it, and
// the lost nodes are rejected at every step.
func TestRecoverSingleSurvivor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.fill(2, "t", 5, 500)
		c.stop(3, 2, 1)

		found, err := c.recover(1, []uint64{2, 3}, false)
		require.NoError(t, err)
		records := int64(0)
		for _, s := range found.Shards {
			for _, p := range s.Partitions {
				if p.Topic == "t" {
					records += p.Records
				}
			}
		}
		require.EqualValues(t, 500, records)
		require.Empty(t, found.LostPartitions)
		require.EqualValues(t, 1, found.First)
		found, err = c.recover(1, []uint64{2, 3}, true)
		require.NoError(t, err)
		require.NotEmpty(t, found.Copy)
		_, err = c.recover(1, []uint64{2, 3}, true)
		require.ErrorContains(t, err, "has already been recovered: start it")

		require.NoError(t, c.start(1))
		require.Len(t, readAll(t, c.logs[1], "t", 500), 500)
		c.fill(1, "more", 5, 100)
		require.ErrorIs(t, c.start(2), leat.ErrNodeRemoved)
		require.ErrorIs(t, c.start(3, 2), leat.ErrNodeRemoved)

		require.NoError(t, c.start(4))
		require.NoError(t, c.start(5))
		awaitFactor(t, t.Context(), c.logs[1], 3)
		require.ErrorIs(t, c.start(2), leat.ErrNodeRemoved)
		c.stop(1)
		require.Len(t, readAll(t, c.logs[5], "t", 500), 500)
		require.Len(t, readAll(t, c.logs[4], "more", 100), 100)
	})
}

// The survivor may have joined late, with either the full Raft log or a log that starts at a
// snapshot.
func TestRecoverSurvivorThatJoinedLate(t *testing.T) {
	t.Parallel()
	for name, entries := range map[string]int{"whole log": 0, "short log": 16} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newDiskCluster(t, 1, func(cfg *leat.Config) { seam.Of(cfg).RaftLogEntries = entries })
				c.fill(1, "t", 3, 200)
				require.NoError(t, c.start(2))
				require.NoError(t, c.start(3))
				require.NoError(t, c.logs[1].SetDefaultReplicationFactor(t.Context(), 3))
				awaitFactor(t, t.Context(), c.logs[3], 3)
				c.fill(3, "more", 3, 200)
				c.stop(1, 2, 3)

				_, err := c.recover(3, []uint64{1, 2}, true)
				require.NoError(t, err)
				require.NoError(t, c.start(3))
				require.Len(t, readAll(t, c.logs[3], "t", 200), 200)
				require.Len(t, readAll(t, c.logs[3], "more", 200), 200)
				c.seeds = map[uint64]string{3: "node3:7001"}
				require.NoError(t, c.start(4))
				require.NoError(t, c.start(5))
				awaitFactor(t, t.Context(), c.logs[3], 3)
				c.stop(3)
				require.Len(t, readAll(t, c.logs[4], "more", 200), 200)
			})
		})
	}
}

func countGone(r *recovery.Report, topic string) (n int) {
	for _, p := range slices.Concat(r.LostPartitions, r.EmptiedPartitions) {
		if p.Topic == topic {
			n++
		}
	}
	return n
}

// Two of five nodes survive. Each shard continues from the more up-to-date replica, on either node.
func TestRecoverSeveralSurvivors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 5, nil)
		c.fill(1, "t", 12, 600)
		c.stop(4)
		c.fill(1, "late", 12, 600)
		c.stop(1, 2, 3, 5)
		lost := []uint64{1, 2, 3}

		four, err := c.recover(4, lost, false)
		require.NoError(t, err)
		require.Zero(t, four.First)
		_, err = c.recover(4, lost, true)
		require.ErrorContains(t, err, "node 5 may have more recent data than this node")
		five, err := c.recover(5, lost, true, four)
		require.NoError(t, err)
		require.EqualValues(t, 5, five.First)
		four, err = c.recover(4, lost, true, five)
		require.NoError(t, err)
		require.EqualValues(t, 5, four.First)
		require.NotEmpty(t, five.LostPartitions)
		require.NoError(t, c.start(4, 5))
		// All other partitions match their more up-to-date replica.
		left, want := []int32(nil), int64(0)
		best := make(map[int32]int64)
		for _, r := range []*recovery.Report{four, five} {
			for _, s := range r.Shards {
				for _, p := range s.Partitions {
					if p.Topic == "late" {
						best[p.Partition] = max(best[p.Partition], p.Records)
					}
				}
			}
		}
		for p, n := range best {
			left, want = append(left, p), want+n
		}
		require.Len(t, left, 12-countGone(five, "late"))
		read, err := c.logs[4].NewConsumer(leat.Assign("late", left...))
		require.NoError(t, err)
		n := int64(0)
		for _, err := range read.RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			n++
		}
		require.NoError(t, read.Close())
		require.Equal(t, want, n)
	})
}

// After a power failure at any point, the directory is either unchanged or recovered, and has all
// data.
func TestRecoverPowerLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.fill(1, "t", 3, 300)
		c.stop(2, 1)
		before := c.disks[1].Save()
		var syncs atomic.Int64
		var count func()
		count = func() { syncs.Add(1); c.disks[1].AtSync(1, count) }
		c.disks[1].AtSync(1, count)
		_, err := c.recover(1, []uint64{2}, true)
		require.NoError(t, err)
		done := 0
		for part := range 12 {
			c.disks[1].Restore(before)
			var lost atomic.Bool
			c.disks[1].AtSync(int(syncs.Load())*(part+1)/12, func() {
				lost.Store(true)
				c.disks[1].Crash(part * 10 % 100)
			})
			_, err := c.recover(1, []uint64{2}, true)
			c.disks[1].AtSync(0, nil) // the number of fsyncs varies
			if !lost.Load() {
				require.NoError(t, err)
			}
			if _, err := c.recover(1, []uint64{2}, true); err != nil {
				require.ErrorContains(t, err, "has already been recovered")
				done++
			}
			if part%4 == 3 {
				require.NoError(t, c.start(1))
				require.Len(t, readAll(t, c.logs[1], "t", 300), 300)
				c.stop(1)
			}
		}
		t.Logf("%d of 12 were done before the power failed", done)
	})
}

// An impossible recovery fails with advice and leaves the directory unchanged.
func TestRecoverRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		rejected := func(id int, lost []uint64, text string) {
			t.Helper()
			_, err := c.recover(id, lost, true)
			require.ErrorContains(t, err, text)
		}
		rejected(1, []uint64{2, 3}, "in use")
		c.stop(1)
		rejected(1, []uint64{2, 3}, "node 2 is not lost: it responds at node2:7001")
		rejected(1, []uint64{2}, "nodes 1 and 3 form a quorum without node 2")
		c.stop(2, 3)
		rejected(1, []uint64{1, 2}, "node 1, which is being recovered")
		rejected(1, []uint64{2, 7}, "the cluster has no node 7; it has nodes 1, 2 and 3")
		rejected(1, nil, "no lost node specified")
		rejected(4, []uint64{1, 2}, "directory does not exist")

		alone := c.config(5)
		alone.Cluster = nil
		l, err := leat.Open(t.Context(), alone)
		require.NoError(t, err)
		require.NoError(t, l.Close())
		rejected(5, []uint64{1, 2}, "a standalone Log")
		l, err = leat.Open(t.Context(), alone)
		require.NoError(t, err)
		require.NoError(t, l.Close())
		require.NoError(t, c.start(1, 2, 3))
	})
}

// Lost nodes that return in isolation run as the old cluster until they meet the recovered one.
func TestRecoverStopsReturningLostNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.stop(1, 2, 3)
		_, err := c.recover(1, []uint64{2, 3}, true)
		require.NoError(t, err)
		require.NoError(t, c.start(2, 3))
		require.NoError(t, c.start(1))
		for _, id := range []int{2, 3} {
			require.Eventually(t, func() bool {
				_, err := c.logs[id].Topics(t.Context())
				return errors.Is(err, leat.ErrNodeRemoved)
			}, 20*time.Second, 10*time.Millisecond)
		}
		// A joining node sees both clusters, and joins the recovered one.
		require.NoError(t, c.start(4))
		info, err := c.logs[4].ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Len(t, info.Nodes, 2)
	})
}

// An application recovers two survivors of four nodes through the library API.
func TestRecoverThroughLibraryAPI(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 4, func(cfg *leat.Config) {
			cfg.Dir, replication.ConfigOf(cfg.Cluster).ReplicationFactor = diskClusterDir+"/", 4
		})
		c.fill(1, "t", 1, 100)
		c.stop(4, 3, 2, 1)
		what := replication.RecoverConfig{Lost: []uint64{3, 4}}
		one, err := replication.Recover(t.Context(), c.config(1), what)
		require.NoError(t, err)
		require.Equal(t, []uint64{2}, one.OtherSurvivors)
		require.Zero(t, one.First)
		require.Len(t, one.Partitions, 1)
		require.Equal(t, leat.TopicPartition{Topic: "t"}, one.Partitions[0].TopicPartition)
		require.EqualValues(t, 100, one.Partitions[0].Records)
		require.WithinDuration(t, time.Now(), one.Partitions[0].Newest, time.Hour)
		two, err := replication.Recover(t.Context(), c.config(2), what)
		require.NoError(t, err)

		what.Execute = true
		_, err = replication.Recover(t.Context(), c.config(1), what)
		require.ErrorContains(t, err, "node 2 may have more")
		what.Others = [][]byte{[]byte("{}")}
		_, err = replication.Recover(t.Context(), c.config(1), what)
		require.ErrorAs(t, err, new(*leat.ConfigError))
		_, err = replication.Recover(t.Context(), leat.Config{Dir: t.TempDir()}, replication.RecoverConfig{})
		require.ErrorAs(t, err, new(*leat.DirectoryError))

		what.Others = [][]byte{one.Report, two.Report}
		for _, id := range []int{2, 1} {
			one, err = replication.Recover(t.Context(), c.config(id), what)
			require.NoError(t, err)
			require.Contains(t, one.Copy, diskClusterDir+"-before-recover-", "beside the directory")
		}
		require.NoError(t, c.start(int(one.First)))
		require.NoError(t, c.start(3-int(one.First)))
		require.Len(t, readAll(t, c.logs[2], "t", 100), 100)
	})
}

// The survivor had lost its vote on the metadata, and its new replica had received nothing.
func TestRecoverSurvivorWithoutVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ReplaceAfter = 2500 * time.Millisecond })
		c.fill(1, "t", 1, 50)
		require.NoError(t, c.start(4))
		c.stop(2)
		require.Eventually(t, func() bool {
			meta := c.metadata(4)
			return !meta.Moving && !slices.ContainsFunc(meta.Replicas, func(r leat.ReplicaInfo) bool { return r.Node == 2 && r.State == "voter" })
		}, time.Minute, 100*time.Millisecond)
		c.stop(1, 3)
		time.Sleep(2 * time.Second) // node 4 steps down if it leads
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := leat.Open(ctx, c.config(2))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		c.stop(4)

		found, err := c.recover(2, []uint64{1, 3, 4}, true)
		require.NoError(t, err)
		require.EqualValues(t, 6, found.Shards[0].NextReplica, "node 2 has started replica 5")
		require.NoError(t, c.start(2))
		require.Len(t, readAll(t, c.logs[2], "t", 50), 50)
	})
}

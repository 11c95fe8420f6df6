package table

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// processKeys runs Process for topic t until it is idle, or has seen limit records.
func (x *tableFixture) processKeys(n int, group string, limit int, opts ...leat.GroupOption) (keys []string, err error) {
	ctx, cancel := context.WithTimeout(x.ctx, 3*time.Second)
	defer cancel()
	enough := errors.New("enough")
	err = x.node(n).KeepRunning(ctx, func() error {
		return x.node(n).Process(ctx, group, []string{"t"}, func(_ *leat.Tx, r leat.Record) error {
			if len(keys) == limit {
				return enough
			}
			keys = append(keys, string(r.Key))
			return nil
		}, opts...)
	})
	if errors.Is(err, enough) || errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	return keys, err
}

func (x *tableFixture) requireKeys(n int, group string, limit int, want ...string) {
	x.t.Helper()
	keys, err := x.processKeys(n, group, limit)
	require.NoError(x.t, err)
	require.Equal(x.t, want, keys)
}

// createTopic creates topic t, which lacks a replica on one node of a cluster.
func (x *tableFixture) createTopic(config leat.TopicConfig) {
	if x.cluster != nil {
		config.ReplicationFactor = 2
	}
	fixture.CreateTopic(x.t, x.node(0), "t", config)
	time.Sleep(time.Second)
}

// produceKeys writes a record for each key to topic t. A leading minus makes it a tombstone.
func (x *tableFixture) produceKeys(keys ...string) {
	for _, key := range keys {
		r := leat.Record{Topic: "t", Key: []byte(key), Value: []byte("v")}
		if key[0] == '-' {
			r.Key, r.Value = r.Key[1:], nil
		}
		require.NoError(x.t, x.node(0).Update(x.ctx, func(tx *leat.Tx) error { return tx.Produce(r) }))
	}
}

func (x *tableFixture) compact(times int) {
	if x.cluster != nil { // compaction leaves what is in the Raft log, which an erasure releases
		_, err := x.node(0).Erase(x.ctx, nil)
		require.NoError(x.t, err)
	}
	for range times {
		time.Sleep(time.Second)
		_, err := fixture.Topic(x.t, x.node(0), "t").Compact(x.ctx)
		require.NoError(x.t, err)
	}
}

func (x *tableFixture) deleteRecords(before leat.Offset) {
	require.NoError(x.t, fixture.Partition(x.t, x.node(0), "t", 0).DeleteRecords(x.ctx, before))
	time.Sleep(time.Second)
}

func TestProcessFailsAtDeletedRecords(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{Retention: time.Hour})
		x.requireKeys(0, "idle", -1)
		x.produceKeys("a")
		x.requireKeys(0, "g", -1, "a")
		x.produceKeys("b", "c")
		x.deleteRecords(2)
		for n := range 3 {
			for _, group := range []string{"g", "idle"} {
				_, err := x.processKeys(n, group, -1)
				require.ErrorAs(t, err, new(*leat.OffsetOutOfRangeError))
				require.ErrorContains(t, err, "WithResetPolicy(ResetEarliest)")
			}
		}
		keys, err := x.processKeys(0, "g", -1, leat.WithResetPolicy(leat.ResetEarliest))
		require.NoError(t, err)
		require.Equal(t, []string{"c"}, keys)
	})
}

func TestNewGroupFollowsTrim(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{})
		x.produceKeys("a", "b", "c")
		for n, start := range []leat.GroupOption{nil, leat.StartAt(leat.Earliest)} {
			trim := leat.OnAssigned(func(context.Context, []leat.TopicPartition) { x.deleteRecords(leat.Offset(n + 1)) })
			keys, err := x.processKeys(n, string(rune('g'+n)), -1, start, trim)
			require.NoError(t, err)
			require.Equal(t, []string{"b", "c"}[n:], keys)
		}
	})
}

func TestCaughtUpGroupSurvivesDeletedMarker(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{})
		client := x.transactional()
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			require.NoError(t, client.BeginTransaction())
			require.NoError(t, client.ProduceSync(x.ctx, &kgo.Record{Topic: "t", Key: []byte("a")}).FirstErr())
			require.NoError(t, client.EndTransaction(x.ctx, end))
		}
		x.requireKeys(0, "process", -1, "a")
		g := fixture.JoinGroup(t, x.node(0), "member", []string{"t"})
		g.Mark(fixture.Collect(t, g, 1)...)
		idle, cancel := context.WithTimeout(x.ctx, time.Second)
		defer cancel()
		_, err := g.Poll(idle, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NoError(t, g.Close())

		x.deleteRecords(4)
		x.produceKeys("b")
		x.requireKeys(0, "process", -1, "b")
		x.requireKeys(0, "member", -1, "b")
	})
}

func TestProcessFailsOnlyAtNeededTombstone(t *testing.T) {
	for name, table := range map[string]bool{"table": true, "topic": false} {
		t.Run(name, func(t *testing.T) {
			withTableFixtures(t, func(t *testing.T, x *tableFixture) {
				x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact, Table: table, DeleteRetention: leat.AtOnce})
				x.produceKeys("z", "a", "b", "old")
				x.requireKeys(0, "stopped", -1, "z", "a", "b", "old")
				x.produceKeys("-old", "c")
				x.compact(3)
				groups := []string{"g0", "g1", "g2"}
				for n, group := range groups {
					_, err := x.processKeys(n, "stopped", -1)
					require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
					require.ErrorContains(t, err, "tombstone")
					x.requireKeys(n, group, 2, "z", "a")
				}
				x.requireKeys(0, "halfway", 2, "z", "a")

				// Neither a superseded value, a trim nor a restart hides a deletion.
				x.produceKeys("c", "d")
				x.compact(1)
				x.deleteRecords(1)
				for n := range 3 {
					x.restart(n)
				}
				time.Sleep(10 * time.Second)
				for n, group := range groups {
					x.requireKeys(n+1, group, -1, "b", "c", "d")
				}

				x.produceKeys("-a", "e")
				x.compact(3)
				_, err := x.processKeys(0, "halfway", -1)
				require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
				keys, err := x.processKeys(0, "halfway", -1, leat.WithResetPolicy(leat.ResetEarliest))
				require.NoError(t, err)
				require.Equal(t, []string{"b", "c", "d", "e"}, keys)

				_, err = x.node(0).ResetGroupOffsets(x.ctx, "stopped", leat.Earliest, "t")
				require.NoError(t, err)
				x.requireKeys(0, "stopped", -1, "b", "c", "d", "e")
			})
		})
	}
}

func TestGroupSeekResolvesMissedTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, false)
		x.create("t", 1)
		x.produceKeys("a")
		x.requireKeys(0, "g", -1, "a")
		x.produceKeys("-a", "b")
		x.compact(2)
		g := fixture.JoinGroup(t, x.log, "g", []string{"t"})
		_, err := g.Poll(x.ctx, 0)
		require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
		require.NoError(t, g.Seek(leat.TopicPartition{Topic: "t"}, 0))
		require.Equal(t, "b", string(fixture.Collect(t, g, 1)[0].Key))
		require.NoError(t, g.Close())
	})
}

// A reset, and a manual commit during the first pass, need no tombstone that was already gone.
func TestChosenOffsetNeedsNoEarlierTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, false)
		x.create("t", 1)
		x.produceKeys("a", "b", "old", "-old", "c")
		x.compact(2)
		_, err := x.log.ResetGroupOffsets(x.ctx, "reset", leat.AtOffset(1), "t")
		require.NoError(t, err)
		x.requireKeys(0, "reset", -1, "b", "c")

		g := fixture.JoinGroup(t, x.log, "manual", []string{"t"})
		fixture.Collect(t, g, 1)
		require.NoError(t, g.CommitOffsets(x.ctx, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
		require.NoError(t, g.Close())
		x.requireKeys(0, "manual", -1, "b", "c")
	})
}

func TestMissedTombstoneIsNoticedAfterRestoringACluster(t *testing.T) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.NewMem()
		open := func(dir string, cluster *replication.Config) *leat.Log {
			machine := seam.Machine{FS: disk, Network: faultnet.New(1).Node("127.0.0.1").Process()}
			l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: dir, Cluster: cluster}, machine))
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, l.Close()) })
			return l
		}
		x := &tableFixture{t: t, ctx: t.Context(), log: open("source", nil)}
		x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
		x.produceKeys("a", "old")
		x.requireKeys(0, "stopped", -1, "a", "old")
		x.produceKeys("-old", "b")
		x.compact(3)
		require.NoError(t, x.log.Close())
		const raft = "127.0.0.1:7001"
		node := open("source", &replication.Config{NodeID: 1, RaftAddr: raft, ClientAddr: "127.0.0.1:9001", Seeds: map[uint64]string{1: raft}})
		require.NoError(t, node.Checkpoint(x.ctx, "copy"))

		x.log = open("copy", nil)
		_, err := x.processKeys(0, "stopped", -1)
		require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
		x.requireKeys(0, "new", -1, "a", "b")
	})
}

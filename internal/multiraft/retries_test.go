package multiraft

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

// withLeader runs a test on a cluster with the default timeouts. propose appends a batch of producer 7.
func withLeader(t *testing.T, test func(t *testing.T, c *cluster, leader *member, propose func(sequence int32, bytes int) *PendingAppend)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, func(c *Config) { c.Tick, c.ElectionTicks, c.HeartbeatTicks, c.ProposeTimeout = 0, 0, 0, 0 })
		time.Sleep(5 * time.Second)
		c.createPartition(100)
		leader := c.dataLeader()
		test(t, c, leader, func(sequence int32, bytes int) *PendingAppend {
			p, err := leader.data.Append(AppendCommand{Partition: 100, NowMillis: 1, Batch: batchOf(t, 7, sequence, strings.Repeat("v", bytes))})
			require.NoError(t, err)
			return p
		})
	})
}

// The batch needs 15 s, and the heartbeats wait behind it for longer than an election timeout.
func TestRetriesJoinASlowProposal(t *testing.T) {
	withLeader(t, func(t *testing.T, c *cluster, leader *member, propose func(int32, int) *PendingAppend) {
		c.net.SlowAll(faultnet.Conditions{BytesPerSecond: 200_000})
		_, term, _ := leader.data.Leader()
		before := leader.node.Counters().Proposals
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
			_, err := propose(0, 3_000_000).Wait(ctx)
			cancel()
			require.ErrorIs(t, err, ErrTimeout)
		}
		require.Positive(t, leader.node.Counters().TimedOut)
		var waiters sync.WaitGroup
		for range 3 {
			p := propose(0, 3_000_000)
			waiters.Go(func() {
				got, err := p.Wait(t.Context())
				assert.NoError(t, err)
				assert.Equal(t, AppendResult{Offset: 0, Duplicate: true}, got)
			})
		}
		waiters.Wait()
		require.Equal(t, before+1, leader.node.Counters().Proposals)
		require.Empty(t, leader.data.retries.proposals)
		_, after, _ := leader.data.Leader()
		require.Equal(t, term, after)
	})
}

func TestRetryDoesNotInheritARejection(t *testing.T) {
	withLeader(t, func(t *testing.T, c *cluster, _ *member, propose func(int32, int) *PendingAppend) {
		c.produce(100, 0, 1, 1)
		c.net.SlowAll(faultnet.Conditions{Latency: 10 * time.Millisecond})
		early := propose(2, 1)
		propose(1, 1)
		retry := propose(2, 1)
		_, err := retry.Wait(t.Context())
		require.ErrorIs(t, err, ErrTimeout)
		require.NotErrorIs(t, err, storetype.ErrOutOfOrderSequence)
		_, err = early.Wait(t.Context())
		require.ErrorIs(t, err, storetype.ErrOutOfOrderSequence)
		got, err := propose(2, 1).Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, AppendResult{Offset: 2}, got)
	})
}

func TestProposalEndsWithItsTerm(t *testing.T) {
	withLeader(t, func(t *testing.T, c *cluster, leader *member, propose func(int32, int) *PendingAppend) {
		c.net.Isolate(strings.TrimSuffix(leader.addr(), ":7001"))
		began := time.Now()
		_, err := propose(0, 1).Wait(t.Context())
		require.ErrorIs(t, err, ErrTimeout)
		require.Equal(t, DefaultProposeTimeout, time.Since(began))
		require.Zero(t, leader.data.backlog.bytes)
	})
}

func TestBatchKeyDistinguishesBatches(t *testing.T) {
	key := func(partition base.PartitionID, term uint64, producer int64, epoch int16, sequence int32, values ...string) batchKey {
		batch := batchOf(t, producer, sequence, values...)
		recordbatch.SetProducer(batch, producer, epoch, sequence)
		return keyOf(&AppendCommand{Partition: partition, Batch: batch}, term)
	}
	first := key(1, 1, 1, 1, 1, "a")
	require.Equal(t, first, key(1, 1, 1, 1, 1, "a"))
	require.NotContains(t, []batchKey{
		key(2, 1, 1, 1, 1, "a"), key(1, 2, 1, 1, 1, "a"), key(1, 1, 2, 1, 1, "a"),
		key(1, 1, 1, 2, 1, "a"), key(1, 1, 1, 1, 2, "a"), key(1, 1, 1, 1, 1, "a", "b"),
	}, first)
	require.Zero(t, key(1, 1, -1, -1, -1, "a"), "no producer ID")
}

package main

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// transactional returns a transactional producer for topic t.
func transactional(t testing.TB, brokers, id string) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(brokers), kafkatest.AwaitPartitions(), kgo.TransactionalID(id), kgo.DefaultProduceTopic("t"))
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// TestReadCommitted checks that consume skips aborted and open transactions by default.
func TestReadCommitted(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, brokers string) {
		store := func(c *kgo.Client, value string) {
			require.NoError(t, c.ProduceSync(testContext(t), kgo.StringRecord(value)).FirstErr())
		}
		consume := func(args ...string) string {
			return mustLeat(t, "", append([]string{"consume", "t", "--brokers", brokers}, args...)...)
		}
		mustLeat(t, "", "topic", "create", "t", "-p", "1", "--brokers", brokers)
		mustLeat(t, "plain\n", "produce", "t", "--brokers", brokers)
		c := transactional(t, brokers, "ended")
		require.NoError(t, c.BeginTransaction())
		store(c, "committed")
		require.NoError(t, c.EndTransaction(testContext(t), kgo.TryCommit))
		require.NoError(t, c.BeginTransaction())
		store(c, "aborted")
		require.NoError(t, c.EndTransaction(testContext(t), kgo.TryAbort))
		require.Equal(t, "plain\ncommitted\n", consume("--exit-at-end"))
		require.Equal(t, "plain\ncommitted\naborted\n", consume("--read-committed=false", "--exit-at-end"))

		// Records after an open transaction are withheld until it ends.
		open := transactional(t, brokers, "open")
		require.NoError(t, open.BeginTransaction())
		store(open, "open")
		mustLeat(t, "behind\n", "produce", "t", "--brokers", brokers)
		left, err := start{}.resolve(testContext(t), open, map[string][]int32{"t": {0}})
		require.NoError(t, err)
		require.EqualValues(t, 7, left["t"][0].to, "the end lies behind the open transaction")
		left.skipTo(func(string, int32) int64 { return 5 })
		require.ErrorIs(t, stalled(t, &recordPrinter{config: &consumeConfig{committed: true}, left: left}, open), errOpenTransaction)
		require.Equal(t, "plain\ncommitted\naborted\nopen\nbehind\n", consume("--read-committed=false", "--exit-at-end"))
		require.NoError(t, open.EndTransaction(testContext(t), kgo.TryAbort))
		require.Equal(t, "plain\ncommitted\nbehind\n", consume("--exit-at-end"))
		require.Equal(t, "plain\ncommitted\nbehind\n", consume("--read-committed", "--count", "3", "--group", "g"))
	}
	onOtherKafkas(t, check)
	t.Run("leat", func(t *testing.T) { check(t, leattest.ServeKafka(t, newLog(t))) })
}

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// warningsOn returns a function that runs a command, which must succeed, and returns its standard error.
func warningsOn(t *testing.T, brokers string) func(stdin, command string) string {
	return func(stdin, command string) string {
		t.Helper()
		r := leatIn(t, testContext(t), stdin, append(strings.Fields(command), "--brokers", brokers)...)
		require.Zero(t, r.status, r.stderr)
		return r.stderr
	}
}

func TestTopicCommandsNameTheirConsequences(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	warnings := warningsOn(t, leattest.ServeKafka(t, log))
	fixture.OpenAggregates(t, log)
	warnings("", "topic create t --partitions 1")
	for range 3 {
		warnings(strings.Repeat("x", 1000), "produce t --compression none")
	}
	require.Regexp(t, `(?s)above 0.98 KiB will be deleted.* up to 2 records`, warnings("", "topic alter t --config retention.bytes=1000 --dry-run"))
	require.Regexp(t, `(?s)latest record of each key.* up to 3 records`, warnings("", "topic alter t --config cleanup.policy=compact"))
	require.Empty(t, warnings("a=1", "produce t --key-separator = --empty-is-null"))
	require.Contains(t, warnings("a=", "produce t --key-separator = --empty-is-null"), "Each deletes its key")
	require.Empty(t, warnings("", "topic alter t --config retention.ms=1"), "a compacted topic has no retention")
	require.Regexp(t, `(?s)older than 1 ms.* up to [3-5] records`, warnings("", "topic alter t --delete-config cleanup.policy"))
	require.Empty(t, warnings("", "topic delete t"))

	require.Contains(t, warnings("", "topic alter calls --config retention.ms=3600000"), "can no longer be rebuilt in full: usage.")
	require.Contains(t, warnings("", "topic delete calls"), "stop, and cannot be rebuilt afterwards: usage.")
}

func TestQueueCommandsNameTheirConsequences(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	warnings := warningsOn(t, leattest.ServeKafka(t, log))
	warnings("", "topic create t --partitions 1")
	require.Empty(t, warnings("", "queue schedule set s --topic t --every 10000h"))
	require.Contains(t, warnings("", "queue schedule set s --topic t --every 20000h"), "replaces the existing schedule s (every 10000h0m0s, to topic t). Its timing, key, value and headers are lost.")

	w, err := log.NewWorker(t.Context(), "q", []string{"t"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	warnings("a\nb\n", "produce t --header leat-not-before=99999999999999")
	require.Regexp(t, `(?s)applies to 2 jobs.* lists 2 of the scheduled jobs as ready`, warnings("", "queue cancel q --state scheduled"))

	require.Empty(t, warnings("", "queue jobs q"))
	warnings("", "queue pause q")
	require.Contains(t, warnings("", "queue jobs q"), "paused")
}

func TestTopicAlterCountsNoMarkers(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	warnings := warningsOn(t, leattest.ServeKafka(t, log))
	warnings("", "topic create t --partitions 1")
	require.Contains(t, warnings("", "topic alter t --config retention.ms=3600000"), "affects no records.")
	client, err := kgo.NewClient(kgo.SeedBrokers(leattest.ServeKafka(t, log)), kgo.TransactionalID("tx"))
	require.NoError(t, err)
	defer client.Close()
	for range 2 {
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
		require.NoError(t, client.EndTransaction(t.Context(), kgo.TryCommit))
	}
	require.Contains(t, warnings("", "topic alter t --config cleanup.policy=compact --dry-run"), "up to 2 records.")
}

func TestCommandsKnowTheAggregateOfADialedProgram(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	in, fail := leatOn(t, leattest.ServeKafka(t, log))
	fixture.OpenAggregates(t, leattest.Dial(t, log))
	assert.Equal(t, 1, strings.Count(in("", "cluster", "status"), "aggregate usage.v2 has stopped"))
	for _, group := range []string{"usage.v2", "usage.v1"} {
		require.Contains(t, fail(exitFailed, "group", "reset", group, "--topic", "calls", "--to-latest", "--execute"), "AggregateConfig.Skip")
	}
	in("", "group", "reset", "calls.v1", "--topic", "calls", "--to-latest", "--execute")
}

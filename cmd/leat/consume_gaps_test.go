package main

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestConsumePassesDeletedMarker(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	topic, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers), kgo.TransactionalID("x"))
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.BeginTransaction())
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("a")}).FirstErr())
	require.NoError(t, client.EndTransaction(t.Context(), kgo.TryCommit))
	in, _ := leatOn(t, brokers)
	require.Equal(t, "a\n", in("", "consume", "t", "--group", "g", "--count", "1"))
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 2))

	require.Regexp(t, `"deleted_offsets": *0`, in("", "group", "describe", "g", "--json"))
	require.Empty(t, in("", "consume", "t", "--group", "g", "--exit-at-end"))
	in("b\n", "produce", "t")
	require.Equal(t, "b\n", in("", "consume", "t", "--group", "g", "--exit-at-end"))

	in("c\n", "produce", "t")
	require.NoError(t, part.DeleteRecords(t.Context(), 4))
	require.Regexp(t, `"deleted_offsets": *1`, in("", "group", "describe", "g", "--json"), "one real record is a gap")
}

func TestConsumeFailsOnlyAtNeededTombstone(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	in, fail := leatOn(t, brokers)
	run := func(args ...string) string { return in("", args...) }
	topic, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
	require.NoError(t, err)
	produce := func(key, value string) {
		mustLeat(t, value+"\n", "produce", "t", "--key", key, "--empty-is-null", "--brokers", brokers)
	}
	produce("z", "1")
	produce("a", "2")
	require.Equal(t, "1\n2\n", run("consume", "t", "--group", "stopped", "--exit-at-end"))
	produce("a", "")
	produce("b", "3")
	for range 2 {
		_, err = topic.Compact(t.Context())
		require.NoError(t, err)
	}

	const missed = "compaction may have removed a tombstone in the offsets [2, 3)"
	require.Contains(t, fail(exitFailed, "consume", "t", "--offset", "2", "--exit-at-end"), missed)
	require.Contains(t, fail(exitFailed, "consume", "t", "--group", "stopped", "--exit-at-end"), missed)
	require.Equal(t, "3\n", run("consume", "t", "--offset", "3", "--exit-at-end"))
	require.Equal(t, "1\n3\n", run("consume", "t", "--offset", "0", "--exit-at-end"))
	require.Equal(t, "1\n", run("consume", "t", "--group", "new", "--count", "1"))
	require.Equal(t, "3\n", run("consume", "t", "--group", "new", "--exit-at-end"))
	run("group", "reset", "stopped", "--all-topics", "--shift-by", "0", "--execute")
	require.Equal(t, "3\n", run("consume", "t", "--group", "stopped", "--exit-at-end"))
}

func TestConsumeInGroupResumesAtItsStart(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	in, _ := leatOn(t, brokers)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	in("old\n", "produce", "t", "--partition", "0")
	latest := []string{"consume", "t", "--group", "latest", "--offset", "latest", "--exit-at-end"}
	require.Empty(t, in("", latest...))
	require.Equal(t, "old\n", in("", "consume", "t", "--group", "tail", "--offset", "-1", "--count", "1"))

	in("a\nb\n", "produce", "t", "--partition", "1")
	require.Equal(t, "a\nb\n", in("", latest...))
	require.Equal(t, "a\nb\n", in("", "consume", "t", "--group", "tail", "--offset", "-1", "--exit-at-end"))
}

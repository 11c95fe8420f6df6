package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestClusterBackupKnowsWhatWasRemoved(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	in, _ := leatOn(t, brokers)

	rows, err := log.CreateTopic(t.Context(), "rows", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
	require.NoError(t, err)
	for _, row := range [][2]string{{"z", "1"}, {"a", "2"}, {"a", ""}, {"b", "3"}, {"b", "4"}} {
		in(row[1]+"\n", "produce", "rows", "--key", row[0], "--empty-is-null")
	}
	for range 2 {
		_, err = rows.Compact(t.Context())
		require.NoError(t, err)
	}

	events, err := log.CreateTopic(t.Context(), "events", leat.TopicConfig{})
	require.NoError(t, err)
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers), kgo.TransactionalID("x"))
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.BeginTransaction())
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "events", Value: []byte("a")}).FirstErr())
	require.NoError(t, client.EndTransaction(t.Context(), kgo.TryCommit))
	require.Equal(t, "a\n", in("", "consume", "events", "--group", "g", "--count", "1"))
	part, err := events.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 2))
	in("b\n", "produce", "events")

	dir := filepath.Join(t.TempDir(), "copy")
	in("", "cluster", "backup", dir)
	in, fail := leatOn(t, leattest.ServeKafka(t, leattest.New(t, leattest.WithDir(dir), leattest.WithoutLeakCheck())))
	require.Equal(t, "4\n", in("", "consume", "rows", "--offset", "3", "--exit-at-end"))
	require.Contains(t, fail(exitFailed, "consume", "rows", "--offset", "2", "--exit-at-end"), "may have removed a tombstone")
	require.Equal(t, "b\n", in("", "consume", "events", "--group", "g", "--exit-at-end"))
}

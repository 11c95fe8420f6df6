package topic

import (
	"encoding/binary"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

func open(t *testing.T, dir string) *leat.Log {
	t.Helper()
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	return l
}

// onStore calls do with the store of a closed Log.
func onStore(t *testing.T, dir string, do func(s *store.Store) error) {
	t.Helper()
	s, err := store.Open(db.Options{Dir: dir, Clock: base.SystemClock{}, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	require.NoError(t, do(s))
	require.NoError(t, s.Close())
}

// Topic changes survive reopening the Log, and unset properties keep following the Log's defaults.
func TestTopicsPersistAcrossReopen(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	l := open(t, dir)
	first, err := l.CreateTopic(ctx, "again", leat.TopicConfig{Partitions: 3, Retention: time.Hour})
	require.NoError(t, err)
	require.NoError(t, l.DeleteTopic(ctx, "again"))
	again, err := l.CreateTopic(ctx, "again", leat.TopicConfig{})
	require.NoError(t, err)
	require.NotEqual(t, first.ID(), again.ID())
	changed, err := l.CreateTopic(ctx, "changed", leat.TopicConfig{Partitions: 2, MaxMessageBytes: 5000, Retention: time.Hour})
	require.NoError(t, err)
	require.NoError(t, l.AddPartitions(ctx, "changed", 5))
	require.NoError(t, l.AlterTopic(ctx, "changed", func(c *leat.TopicConfig) { c.Retention, c.CleanupPolicy = 0, leat.CompactDelete }))
	want := changed.Info()
	require.NoError(t, l.Close())

	l = open(t, dir)
	topics, err := l.Topics(ctx)
	require.NoError(t, err)
	require.Equal(t, []leat.TopicInfo{again.Info(), want}, topics)
	require.NoError(t, l.Close())

	l, err = leat.Open(ctx, leat.Config{Dir: dir, TopicDefaults: leat.TopicConfig{Retention: time.Minute, MaxMessageBytes: 9000}})
	require.NoError(t, err)
	changed, err = l.Topic(ctx, "changed")
	require.NoError(t, err)
	require.Equal(t, time.Minute, changed.Config().Retention, "the override was removed")
	require.Equal(t, 5000, changed.Config().MaxMessageBytes)
	require.NoError(t, l.Close())
}

// A topic record written by commit 854814c, with every property of that version, can be read, and a
// change preserves its other fields.
func TestOldestTopicRecordFormat(t *testing.T) {
	const (
		before = `{"version":1,"name":"t","id":"8Z44QZggxqAywdlB8tmeAQ","created":"2026-12-19T22:39:57.593451012Z","config":{"partitions":2,`
		policy = `"cleanup_policy":"compact,delete",`
		after  = `"retention_ns":-1,"retention_bytes":1099511627776,` +
			`"max_message_bytes":2097152,"min_compaction_lag_ns":60000000000,"max_compaction_lag_ns":3600000000000,` +
			`"delete_retention_ns":-2,"min_cleanable_dirty_ratio":-1,"compression":"zstd","timestamp_type":"LogAppendTime",` +
			`"message_timestamp_before_max_ns":1500000000,"message_timestamp_after_max_ns":-1,"min_insync_replicas":2,"dedicated_shards":3},` +
			`"partition_ids":[10,11]}`
	)
	dir, ctx := t.TempDir(), t.Context()
	onStore(t, dir, func(s *store.Store) error {
		return s.Update(func(tx *store.Tx) error {
			if err := tx.Set("next-partition-id", binary.BigEndian.AppendUint64(nil, 12)); err != nil {
				return err
			}
			return tx.Set("topic/t", []byte(before+policy+after))
		})
	})
	l := open(t, dir)
	topic, err := l.Topic(ctx, "t")
	require.NoError(t, err)
	require.Equal(t, "8Z44QZggxqAywdlB8tmeAQ", topic.ID().String())
	require.Equal(t, 2, topic.NumPartitions())
	got := topic.Config()
	require.Positive(t, got.SegmentAge, "a later property has its default")
	require.Positive(t, got.SegmentBytes)
	got.SegmentAge, got.SegmentBytes = 0, 0
	require.Equal(t, leat.TopicConfig{
		Partitions:                2,
		ReplicationFactor:         1,
		CleanupPolicy:             leat.CompactDelete,
		Retention:                 leat.Forever,
		RetentionBytes:            1 << 40,
		MaxMessageBytes:           2 << 20,
		MinCompactionLag:          time.Minute,
		MaxCompactionLag:          time.Hour,
		DeleteRetention:           leat.AtOnce,
		MinCleanableDirtyRatio:    -1,
		Compression:               leat.Zstd,
		TimestampType:             leat.LogAppendTime,
		MessageTimestampBeforeMax: 1500 * time.Millisecond,
		MessageTimestampAfterMax:  leat.Forever,
		MinInSyncReplicas:         2,
		DedicatedShards:           3,
	}, got)
	require.NoError(t, l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.CleanupPolicy = 0 }))
	require.NoError(t, l.Close())
	onStore(t, dir, func(s *store.Store) error {
		v, _, err := s.Get("topic/t")
		require.JSONEq(t, before+after, string(v))
		return err
	})
}

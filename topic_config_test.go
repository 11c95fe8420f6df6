package leat

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// fullTopicConfig differs from the defaults in every field.
func fullTopicConfig() TopicConfig {
	return TopicConfig{
		Partitions:                6,
		CleanupPolicy:             Compact,
		Retention:                 Forever,
		RetentionBytes:            1 << 40,
		MaxMessageBytes:           2 << 20,
		MinCompactionLag:          time.Minute,
		MaxCompactionLag:          time.Hour,
		SegmentAge:                2 * time.Hour,
		SegmentBytes:              1 << 30,
		DeleteRetention:           AtOnce,
		MinCleanableDirtyRatio:    -1,
		Compression:               Zstd,
		TimestampType:             LogAppendTime,
		MessageTimestampBeforeMax: 1500 * time.Millisecond,
		MessageTimestampAfterMax:  Forever,
		MinInSyncReplicas:         2,
		DedicatedShards:           3,
		Table:                     true,
		RowTTL:                    90 * time.Second,
		RemoteStorage:             true,
		LocalRetention:            time.Hour,
		LocalRetentionBytes:       1 << 30,
		RemoteCopyDisabled:        true,
		RemoteDeleteOnDisable:     true,
	}
}

// The internal config must have every field of the public one, with the same JSON name and enumeration values.
func TestTopicConfigMatchesItsMirror(t *testing.T) {
	c := fullTopicConfig()
	c.ReplicationFactor = 3
	mirror := c.internal()
	require.Equal(t, c, publicTopicConfig(&mirror))
	require.Equal(t, reflect.TypeOf(c).NumField()-2, reflect.TypeOf(mirror).NumField()-3, "all fields but AlterExisting and ReplaceKeyShape, and Placed, Aggregate and KeysMoved")
	text, err := json.Marshal(c)
	require.NoError(t, err)
	stored, err := mirror.Encode()
	require.NoError(t, err)
	require.JSONEq(t, string(text), string(stored.Config))
	var fields map[string]any
	require.NoError(t, json.Unmarshal(text, &fields))
	require.Len(t, fields, reflect.TypeOf(c).NumField()-4, "fullTopicConfig must set every exported field that is stored")
	require.True(t, TopicConfig{Spread: true}.internal().Spread)
	require.Equal(t, "[delete compact compact,delete] [producer uncompressed gzip snappy lz4 zstd] [CreateTime LogAppendTime]", fmt.Sprint(
		[]CleanupPolicy{Delete, Compact, CompactDelete}, []Compression{ProducerCompression, Uncompressed, Gzip, Snappy, LZ4, Zstd}, []TimestampType{CreateTime, LogAppendTime}))
	require.Equal(t, []any{Forever, AtOnce, Unlimited}, []any{topicconfig.Forever, topicconfig.AtOnce, topicconfig.Unlimited})

	require.IsType(t, &ConfigError{}, c.SetProperty("retention.ms", "a week"))
	require.ErrorIs(t, c.ResetProperty("segment.index.bytes"), ErrUnusedProperty)
	require.NoError(t, c.SetProperty("retention.ms", "5"))
	require.Equal(t, 5*time.Millisecond, c.Retention)
}

package leat

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

// This test writes 200 MB, applies retention, and checks that the files are deleted.
func TestRetentionFreesSpace(t *testing.T) {
	testenv.SoakOnly(t, "writes 200 MB")
	t.Parallel()
	l := openTest(t, Config{Dir: t.TempDir(), MemTableBytes: 2 << 20, TailCacheBytes: 1 << 20,
		RetentionCheckInterval: -1, CompactionInterval: -1})
	topic := mustTopic(t, l, "t", TopicConfig{Partitions: 4})
	kept := mustTopic(t, l, "kept", TopicConfig{})
	p, err := l.NewProducer(WithBatchBytes(64 << 10))
	require.NoError(t, err)
	value := make([]byte, 16<<10)
	_, _ = rand.Read(value)
	const total = 200 << 20
	for i := range total / len(value) {
		name := "t"
		if i < total/len(value)/20 {
			name = "kept"
		}
		p.Produce(t.Context(), Record{Topic: name, Value: value}, nil)
	}
	require.NoError(t, p.Flush(t.Context()))
	require.NoError(t, storeOf(l).Flush())
	before := storeOf(l).Metrics().DiskBytes
	require.Greater(t, before, uint64(total))

	require.NoError(t, l.AlterTopic(t.Context(), "t", func(c *TopicConfig) { c.RetentionBytes = 1 << 20 }))
	res, err := topic.ApplyRetention(t.Context())
	require.NoError(t, err)
	require.Equal(t, 4, res.Partitions)
	require.Greater(t, res.BytesRemoved, int64(total*9/10-8<<20))

	// After ApplyRetention the files are unreferenced, and are deleted in the background once no
	// reader uses them. Files shared with "kept" are too new to be rewritten, and spare write-ahead
	// log files remain.
	deadline := time.Now().Add(time.Minute)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	var after uint64
	for {
		if after = storeOf(l).Metrics().DiskBytes; after < total/2 {
			break
		}
		require.True(t, time.Now().Before(deadline), "%d of %d bytes are still on disk", after, before)
		<-tick.C
	}
	t.Logf("%d MiB on disk before, %d MiB after", before>>20, after>>20)

	part, err := kept.Partition(0)
	require.NoError(t, err)
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, int64(total/len(value)/20), info.Records)
	require.Zero(t, info.LogStart)
}

package table

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// uploadBackups has each node update a backup of its own. One of the nodes has no replica of topic t.
func (x *tableFixture) uploadBackups(configs []leat.UploadConfig) []leat.UploadConfig {
	for n := range 3 {
		if n == len(configs) {
			configs = append(configs, leat.UploadConfig{Bucket: leattest.NewBucket(), Dir: filepath.Join(x.t.TempDir(), "staging")})
		}
		require.NoError(x.t, fixture.Server(x.node(n)).UploadBackup(x.ctx, configs[n]))
	}
	return configs
}

// restored returns a standalone fixture with the data of a backup.
func (x *tableFixture) restored(config leat.UploadConfig) *tableFixture {
	dir := filepath.Join(x.t.TempDir(), "restored")
	require.NoError(x.t, leat.Restore(x.ctx, config.Bucket, dir, time.Time{}))
	restored := &tableFixture{t: x.t, ctx: x.ctx}
	restored.open(dir)
	return restored
}

func TestRestoredClusterKnowsRemovedTombstones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, true)
		x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
		x.produceKeys("z", "old")
		x.requireKeys(0, "missed", -1, "z", "old")
		x.produceKeys("-old", "a")
		x.requireKeys(0, "behind", -1, "z", "old", "old", "a")
		x.compact(3)
		backups := x.uploadBackups(nil)

		// The second run copies only a gap that had no tombstone.
		x.produceKeys("b", "b", "c")
		x.compact(1)
		for _, config := range x.uploadBackups(backups) {
			y := x.restored(config)
			y.produceKeys("d")
			y.deleteRecords(1)
			y.restart(0)
			y.requireKeys(0, "behind", -1, "b", "c", "d")
			_, err := y.processKeys(0, "missed", -1)
			require.ErrorContains(t, err, "tombstone")
		}
	})
}

func TestRestoredClusterKnowsDeletedMarkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, true)
		x.createTopic(leat.TopicConfig{})
		x.requireKeys(0, "missed", -1)
		client := x.transactional()
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(x.ctx, &kgo.Record{Topic: "t", Key: []byte("a")}).FirstErr())
		require.NoError(t, client.EndTransaction(x.ctx, kgo.TryCommit))
		g := fixture.JoinGroup(t, x.node(0), "g", []string{"t"})
		fixture.Collect(t, g, 1)
		require.NoError(t, g.CommitOffsets(x.ctx, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
		require.NoError(t, g.Close())
		x.deleteRecords(2)
		x.produceKeys("b")

		for _, config := range x.uploadBackups(nil) {
			y := x.restored(config)
			y.requireKeys(0, "g", -1, "b")
			_, err := y.processKeys(0, "missed", -1)
			require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
		}
	})
}

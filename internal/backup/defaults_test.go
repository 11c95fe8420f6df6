package backup_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

const day = 24 * time.Hour

// logConfig returns the config of a standalone Log, or of a cluster's only node.
func logConfig(t *testing.T, fsys db.FS, dir string, node bool) leat.Config {
	if node {
		testenv.NeedsCluster(t)
	}
	cfg := seam.With(leat.Config{Dir: dir}, seam.Machine{FS: fsys})
	if node {
		const seed = "127.0.0.1:7001"
		seam.Of(&cfg).Network = faultnet.New(1).Node("127.0.0.1")
		cfg.Cluster = &replication.Config{NodeID: 1, RaftAddr: seed, ClientAddr: "127.0.0.1:9092", Seeds: map[uint64]string{1: seed}, ShardsPerFactor: 1}
	}
	return cfg
}

func open(t *testing.T, cfg leat.Config) *leat.Log {
	t.Helper()
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func propertiesOf(t *testing.T, l *leat.Log, name string) map[string]string {
	t.Helper()
	topic, err := l.Topic(t.Context(), name)
	require.NoError(t, err)
	return topic.Config().Properties()
}

func readDefaults(t *testing.T, fsys db.FS, dir string) *engine.Defaults {
	t.Helper()
	d, err := backup.ReadDefaults(fsys, dir)
	require.NoError(t, err)
	return d
}

// TestCheckpointKeepsInheritedConfigs changes every default that a topic can inherit, and opens a
// checkpoint without any, from and to both kinds of Log.
func TestCheckpointKeepsInheritedConfigs(t *testing.T) {
	t.Parallel()
	defaults := leat.TopicConfig{CleanupPolicy: leat.CompactDelete, Retention: 99 * day, RetentionBytes: 1 << 40, MaxMessageBytes: 2 << 20,
		MinCompactionLag: day, MaxCompactionLag: 9 * day, SegmentAge: day, SegmentBytes: 1 << 30, DeleteRetention: 9 * day,
		MinCleanableDirtyRatio: 0.9, Compression: leat.Zstd, TimestampType: leat.LogAppendTime,
		MessageTimestampBeforeMax: day, MessageTimestampAfterMax: day, MinInSyncReplicas: 2, LocalRetention: day, LocalRetentionBytes: 1 << 30}
	for name, builtin := range (leat.TopicConfig{}).Properties() {
		require.Equal(t, properties.Inheritable(name), defaults.Properties()[name] != builtin, "the test must change %s", name)
	}
	for _, fromNode := range []bool{false, true} {
		for _, toNode := range []bool{false, true} {
			t.Run(fmt.Sprintf("from node %t to node %t", fromNode, toNode), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					fsys := faultdisk.NewMem()
					cfg := logConfig(t, fsys, "source", fromNode)
					cfg.TopicDefaults, cfg.Groups.OffsetsRetention = defaults, 30*day
					source := open(t, cfg)
					topics := map[string]leat.TopicConfig{"inherits": {}, "own": {Retention: time.Hour, CleanupPolicy: leat.Delete}}
					for name, c := range topics {
						_, err := source.CreateTopic(t.Context(), name, c)
						require.NoError(t, err)
					}
					require.NoError(t, source.Checkpoint(t.Context(), "copy"))

					cfg = logConfig(t, fsys, "copy", toNode)
					require.NoError(t, open(t, cfg).Close())
					require.Nil(t, readDefaults(t, fsys, "copy"))
					restored := open(t, cfg)
					for name := range topics {
						require.Equal(t, propertiesOf(t, source, name), propertiesOf(t, restored, name), name)
					}
					_, err := restored.CreateTopic(t.Context(), "later", leat.TopicConfig{})
					require.NoError(t, err)
					policy := defaults
					policy.MaxMessageBytes, policy.Compression, policy.MessageTimestampBeforeMax, policy.MinInSyncReplicas = 0, 0, 0, 0
					require.Equal(t, policy.Properties(), propertiesOf(t, restored, "later"))
					require.NoError(t, restored.Checkpoint(t.Context(), "second"))
					require.EqualValues(t, 30*24*60, readDefaults(t, fsys, "second").OffsetsRetentionMinutes)
				})
			})
		}
	}
}

// TestRestoreWithOtherDefaults: explicit defaults apply, unless they would delete what the source keeps.
func TestRestoreWithOtherDefaults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, row := range []struct{ name, source, here, want string }{
			{"retention.ms", "-1", "1000", "-1"},
			{"retention.ms", "", "1000", "-1"},
			{"retention.ms", "1000", "-1", "-1"},
			{"retention.ms", "1000", "", "1000"},
			{"retention.bytes", "", "1000", "-1"},
			{"retention.bytes", "1000", "2000", "2000"},
			{"delete.retention.ms", "2000", "0", "2000"},
			{"min.compaction.lag.ms", "2000", "1000", "2000"},
			{"cleanup.policy", "", "compact", "delete"},
			{"cleanup.policy", "compact", "delete", "compact"},
			{"compression.type", "gzip", "zstd", "zstd"},
		} {
			fsys := db.NewMemFS()
			with := func(dir, value string) *leat.Log {
				cfg := logConfig(t, fsys, dir, false)
				if value != "" {
					require.NoError(t, cfg.TopicDefaults.SetProperty(row.name, value))
				}
				return open(t, cfg)
			}
			source := with("source", row.source)
			_, err := source.CreateTopic(t.Context(), "t", leat.TopicConfig{})
			require.NoError(t, err)
			require.NoError(t, source.Checkpoint(t.Context(), "copy"))
			require.Equal(t, row.want, propertiesOf(t, with("copy", row.here), "t")[row.name], "%+v", row)
		}
	})
}

// A backup of 0.6.0 records that release's built-in 7 days, which nobody has chosen.
func TestRestoreDropsBuiltInRetentionOfEarlierRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for here, want := range map[time.Duration]time.Duration{0: leat.Forever, 30 * day: 30 * day, time.Hour: 7 * day} {
			fsys := faultdisk.NewMem()
			source := open(t, logConfig(t, fsys, "source", true))
			_, err := source.CreateTopic(t.Context(), "t", leat.TopicConfig{})
			require.NoError(t, err)
			require.NoError(t, source.Checkpoint(t.Context(), "copy"))
			d := readDefaults(t, fsys, "copy")
			d.Topics["retention.ms"], d.Policy = "604800000", map[string]string{"version": "1"}
			require.NoError(t, backup.WriteDefaults(fsys, "copy", *d))

			cfg := logConfig(t, fsys, "copy", false)
			cfg.TopicDefaults.Retention = here
			topic, err := open(t, cfg).Topic(t.Context(), "t")
			require.NoError(t, err)
			require.Equal(t, want, topic.Config().Retention)
		}
	})
}

// TestRestoreKeepsOffsetsRetention: offsets expire by the source's retention, unless the Log sets one.
func TestRestoreKeepsOffsetsRetention(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, row := range []struct {
			age, explicit time.Duration
			kept          int
		}{{age: 20 * day, kept: 1}, {age: 40 * day}, {age: 20 * day, explicit: day}} {
			fsys, clock := db.NewMemFS(), leattest.NewClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
			cfg := logConfig(t, fsys, "source", false)
			cfg.Clock, cfg.Groups = clock, leat.GroupsConfig{OffsetsRetention: 30 * day, OffsetsPartitions: 1}
			source := open(t, cfg)
			_, err := source.CreateTopic(t.Context(), "t", leat.TopicConfig{})
			require.NoError(t, err)
			require.NoError(t, source.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
			require.NoError(t, source.Checkpoint(t.Context(), "copy"))
			require.NoError(t, source.Close())

			clock.Advance(row.age)
			cfg.Dir, cfg.Groups.OffsetsRetention = "copy", row.explicit
			restored := open(t, cfg)
			_, err = restored.Groups(t.Context()) // loads the coordinator
			require.NoError(t, err)
			clock.Advance(time.Hour) // its next pass checks the retention first
			offsets, err := restored.GroupOffsets(t.Context(), "g")
			require.NoError(t, err)
			require.Len(t, offsets, row.kept, "%+v", row)
		}
	})
}

// TestRestoreDefaultsKilledAtEveryWrite: the defaults survive a power loss during the first Open.
func TestRestoreDefaultsKilledAtEveryWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		machine := faultdisk.New(1)
		cfg := logConfig(t, machine.FS(), "source", false)
		cfg.TopicDefaults.Retention = leat.Forever
		source := open(t, cfg)
		_, err := source.CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, source.Checkpoint(t.Context(), "copy"))
		require.NoError(t, source.Close())
		machine.Crash(0)
		before := machine.Save()
		for at, removed := int64(1), false; !removed; at++ {
			machine.Restore(before)
			var writes atomic.Int64
			dying := errorfs.Wrap(machine.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && writes.Add(1) == at {
					machine.Crash(0)
				}
				return nil
			}))
			if l, err := leat.Open(t.Context(), logConfig(t, dying, "copy", false)); err == nil {
				_ = l.Close() // may fail: the disk is gone
			}
			removed = readDefaults(t, machine.FS(), "copy") == nil
			l := open(t, logConfig(t, machine.FS(), "copy", false))
			require.Equal(t, "-1", propertiesOf(t, l, "t")["retention.ms"], "killed at write %d", at)
			require.NoError(t, l.Close())
		}
	})
}

func TestReadDefaultsCorrupt(t *testing.T) {
	fsys := db.NewMemFS()
	f, err := fsys.Create(backup.DefaultsFile, "test")
	require.NoError(t, err)
	require.NoError(t, f.Close())
	_, err = backup.ReadDefaults(fsys, "")
	require.ErrorIs(t, err, storetype.ErrCorrupt)
	require.ErrorContains(t, err, backup.DefaultsFile)
}

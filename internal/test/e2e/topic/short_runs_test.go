package topic

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// runTime is how long a brief program keeps its Log open.
const runTime = 3 * time.Second

// briefProgram returns a function that starts a standalone Log or a cluster, calls fn, and stops it again.
func briefProgram(t *testing.T, clustered bool, configure func(*leat.Config)) (run func(fn func(*leat.Log))) {
	if !clustered {
		fs := vfs.NewMem()
		return func(fn func(*leat.Log)) {
			cfg := seam.With(leat.Config{MemTableBytes: 1 << 20}, seam.Machine{FS: fs})
			configure(&cfg)
			l := fixture.Open(t, cfg)
			fn(fixture.Server(l))
			require.NoError(t, fixture.Close(l))
		}
	}
	c := replicationtest.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
		cfg.Logger, cfg.RetentionCheckInterval, cfg.CompactionInterval = nil, 0, 0
		configure(cfg)
	}))
	running := true
	return func(fn func(*leat.Log)) {
		if !running {
			c.Start(1, 2, 3)
		}
		fn(c.Node(1))
		for node := 1; node <= 3; node++ {
			c.Stop(node)
		}
		running = false
	}
}

// putRows writes rows of 100 KB, which do not compress.
func putRows(t *testing.T, l *leat.Log, topic string, rows int) {
	p, err := l.NewProducer()
	require.NoError(t, err)
	for i := range rows {
		value := make([]byte, 100_000)
		_, _ = rand.Read(value) // documented never to fail
		require.NoError(t, fixture.OnlyError(p.ProduceSync(t.Context(), leat.Record{Topic: topic, Key: fmt.Append(nil, i), Value: value})))
	}
	require.NoError(t, p.Close())
}

func infoOf(t *testing.T, l *leat.Log, topic string) leat.PartitionInfo {
	info, err := fixture.Partition(t, l, topic, 0).Info(t.Context())
	require.NoError(t, err)
	return info
}

func TestShortRunsFinishBackgroundWork(t *testing.T) {
	table := leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact}
	withBucket := func(c *leat.Config, b *leattest.Bucket) { c.Remote = &leat.RemoteConfig{Bucket: b} }
	for name, work := range map[string]struct {
		topic     leat.TopicConfig
		rows      int
		configure func(*leat.Config, *leattest.Bucket)
		begin     func(*testing.T, *leat.Log)      // in the first run
		done      func(*testing.T, *leat.Log) bool // at the end of a later run
		clustered bool                             // also runs in a cluster
	}{
		"retention": {topic: leat.TopicConfig{Retention: time.Hour}, rows: 1, clustered: true,
			done: func(t *testing.T, l *leat.Log) bool { return infoOf(t, l, "t").LogStart == 1 }},
		"compaction": {topic: table, rows: 10,
			configure: func(c *leat.Config, _ *leattest.Bucket) { c.CompactionBytesPerSecond = 100 << 10 },
			begin:     func(t *testing.T, l *leat.Log) { putRows(t, l, "t", 10) },
			done: func(t *testing.T, l *leat.Log) bool {
				return infoOf(t, l, "t").Records == 10 && l.Metrics().Compaction.Runs == 1
			}},
		"scheduled erasure": {topic: with(table, "MaxCompactionLag", fixture.Day), rows: 10,
			configure: func(c *leat.Config, _ *leattest.Bucket) { c.CompactionBytesPerSecond = 100 << 10 },
			begin:     func(t *testing.T, l *leat.Log) { putRows(t, l, "t", 10) },
			done: func(t *testing.T, l *leat.Log) bool {
				putRows(t, l, "t", 1) // each run leaves more to compact
				return l.Metrics().Storage.Erasures > 0 && infoOf(t, l, "t").Records < 20
			}},
		"row expiry": {topic: with(table, "RowTTL", time.Hour), rows: 1, clustered: true,
			done: func(t *testing.T, l *leat.Log) bool { return infoOf(t, l, "t").HighWatermark == 2 }},
		"space reclamation": {topic: leat.TopicConfig{}, rows: 40,
			begin: func(t *testing.T, l *leat.Log) { require.NoError(t, l.DeleteTopic(t.Context(), "t")) },
			done:  func(t *testing.T, l *leat.Log) bool { return l.Metrics().Storage.DiskBytes < 2<<20 }},
		"scrub": {topic: table, rows: 30,
			configure: func(c *leat.Config, _ *leattest.Bucket) { c.ScrubBytesPerSecond = 300 << 10 },
			done: func(t *testing.T, l *leat.Log) bool {
				state, _, err := fixture.Store(l).Get("scrub")
				require.NoError(t, err)
				return strings.Contains(string(state), `"ended":true`)
			}},
		"offset expiry": {topic: leat.TopicConfig{}, clustered: true,
			configure: func(c *leat.Config, _ *leattest.Bucket) { c.Groups.OffsetsRetention = 7 * fixture.Day },
			begin: func(t *testing.T, l *leat.Log) {
				require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
			},
			done: func(t *testing.T, l *leat.Log) bool {
				offsets, err := l.GroupOffsets(t.Context(), "g")
				require.NoError(t, err)
				return len(offsets) == 0
			}},
		"dead letters": {topic: leat.TopicConfig{}, rows: 1,
			begin: func(t *testing.T, l *leat.Log) {
				require.NoError(t, l.AlterQueue(t.Context(), "q", func(c *leat.QueueConfig) { c.MaxAttempts, c.DeadLetterTopic = 1, "dlq.late" }))
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_ = l.Work(ctx, "q", []string{"t"}, func(context.Context, *leat.Job) error { return errors.New("failed") }) // ends with ctx
			},
			done: func(t *testing.T, l *leat.Log) bool {
				if _, err := l.CreateTopic(t.Context(), "dlq.late", leat.TopicConfig{}); err == nil {
					return false
				}
				return infoOf(t, l, "dlq.late").HighWatermark == 1
			}},
		"schedules": {topic: leat.TopicConfig{}, clustered: true,
			begin: func(t *testing.T, l *leat.Log) {
				require.NoError(t, l.SetSchedule(t.Context(), leat.Schedule{Name: "s", Every: fixture.Day, Topic: "t", CatchUp: true}))
			},
			done: func(t *testing.T, l *leat.Log) bool { return infoOf(t, l, "t").HighWatermark >= 3 }},
		"backup snapshot and verification": {topic: leat.TopicConfig{}, rows: 1, configure: withBucket,
			done: func(t *testing.T, l *leat.Log) bool {
				m := l.Metrics().Remote
				return m.Snapshots > 0 && time.Since(m.Verified) <= runTime
			}},
		"tiering": {topic: leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Hour, Retention: leat.Forever}, rows: 1, configure: withBucket,
			done: func(t *testing.T, l *leat.Log) bool { return l.Metrics().Remote.TieredBytes > 0 }},
	} {
		for kind, clustered := range map[string]bool{"standalone": false, "cluster": true} {
			if clustered && !work.clustered {
				continue
			}
			t.Run(name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					bucket := leattest.NewBucket()
					run := briefProgram(t, clustered, func(c *leat.Config) {
						c.Groups.OffsetsPartitions = 1
						if work.configure != nil {
							work.configure(c, bucket)
						}
					})
					run(func(l *leat.Log) {
						fixture.CreateTopic(t, l, "t", work.topic)
						putRows(t, l, "t", work.rows)
						if work.begin != nil {
							work.begin(t, l)
						}
					})
					for runs, done := 0, false; !done; runs++ {
						require.Less(t, runs, 10, "the work is not finished")
						time.Sleep(4 * fixture.Day)
						run(func(l *leat.Log) {
							time.Sleep(runTime)
							done = work.done(t, l)
						})
					}
				})
			})
		}
	}
}

// Work that short runs cannot keep up with raises an alert, and the remedy that the alert names ends it.
func TestShortRunsAlertWhenWorkIsOverdue(t *testing.T) {
	for job, limit := range map[string]string{"compaction": "CompactionBytesPerSecond", "the scrub": "ScrubBytesPerSecond"} {
		t.Run(job, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var logged fixture.LogBuffer
				rate := 1
				run := briefProgram(t, false, func(c *leat.Config) {
					c.Logger = slog.New(slog.NewTextHandler(&logged, nil))
					*c = with(*c, limit, rate)
				})
				run(func(l *leat.Log) {
					fixture.CreateTopic(t, l, "t", leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1})
					putRows(t, l, "t", 40)
				})
				alertsAfterRun := func() (alerts string) {
					time.Sleep(8 * fixture.Day)
					run(func(l *leat.Log) {
						time.Sleep(runTime)
						alerts = strings.Join(l.Alerts(), "\n")
						putRows(t, l, "t", 40)
					})
					return alerts
				}
				require.Empty(t, alertsAfterRun(), "downtime alone makes nothing overdue")
				alert := ""
				for runs := 0; alert == ""; runs++ {
					require.Less(t, runs, 5, "there is no alert")
					alert = alertsAfterRun()
				}
				require.Regexp(t, "^"+job+" is overdue.* raise "+limit+` \(--[a-z-]+\)$`, alert)
				require.Contains(t, logged.String(), `msg="background work is overdue" alert="`+job)

				rate = 1 << 30
				alertsAfterRun()
				require.Empty(t, alertsAfterRun())
			})
		})
	}
}

package lifecycle

import (
	"context"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

var (
	values  = []string{"dead", "taken", strings.Repeat("large", 1000)}
	first   = leat.TopicPartition{Topic: "t"}
	offsets = map[leat.TopicPartition]leat.OffsetAndMetadata{first: {Offset: 1}}
)

// populate returns a running Log with a topic, a table, a group, a queue and a schedule.
func populate(t *testing.T, dir string) *leat.Log {
	ctx, l := t.Context(), fixture.Open(t, seam.With(leat.Config{Dir: dir, MemTableBytes: 1 << 20}, seam.Machine{ApartBytes: 1000}))
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Retention: time.Hour})
	fixture.CreateTopic(t, l, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
	w, err := l.NewWorker(ctx, "q", []string{"t"})
	require.NoError(t, err)
	fixture.ProduceEach(t, l, "t", 0, values...)
	jobs, err := w.Take(ctx, 2)
	require.NoError(t, err)
	require.NoError(t, w.Finish(ctx, leat.Reject(nil), jobs[0]))
	require.NoError(t, l.Update(ctx, putRow))
	require.NoError(t, l.SetGroupOffsets(ctx, "g", offsets))
	require.NoError(t, l.SetSchedule(ctx, leat.Schedule{Name: "s", Every: time.Hour, Topic: "t"}))
	synctest.Wait()
	return l
}

func putRow(tx *leat.Tx) error {
	return tx.Produce(leat.Record{Topic: "rows", Key: []byte("k"), Value: []byte("v")})
}

func requirePopulated(t *testing.T, l *leat.Log) {
	ctx := t.Context()
	require.NoError(t, l.Ready(ctx))
	require.Empty(t, l.Alerts())
	require.Equal(t, values, fixture.CommittedValues(t, l, "t"))
	table, err := l.Table(ctx, "rows")
	require.NoError(t, err)
	row, _, err := table.Get(ctx, []byte("k"))
	require.NoError(t, err)
	require.Equal(t, "v", string(row.Value))
	require.NoError(t, l.View(ctx, func(*leat.Tx) error { return nil }))
	committed, err := l.GroupOffsets(ctx, "g")
	require.NoError(t, err)
	require.EqualValues(t, 1, committed[first].Offset)
	require.NoError(t, fixture.OnlyError(l.DescribeQueue(ctx, "q")))
	jobs, _, err := l.Jobs(ctx, "q", leat.JobQuery{})
	require.NoError(t, err)
	require.Len(t, jobs, 3)
	schedules, err := l.Schedules(ctx)
	require.NoError(t, err)
	require.Len(t, schedules, 1)
}

func TestReadOnlyChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := t.TempDir()
		closed, crashed, checkpoint := filepath.Join(root, "closed"), filepath.Join(root, "crashed"), filepath.Join(root, "checkpoint")
		l := populate(t, closed)
		require.NoError(t, os.CopyFS(crashed, os.DirFS(closed))) // nothing is flushed yet
		require.NoError(t, l.Checkpoint(t.Context(), checkpoint))
		require.NoError(t, l.Close())
		defer fixture.WatchFiles(t, root)()
		for _, dir := range []string{checkpoint, closed, crashed} { // an old checkpoint would cause a warning
			var logged fixture.LogBuffer
			l := fixture.Open(t, leat.Config{Dir: dir, ReadOnly: true, Logger: slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))})
			requirePopulated(t, l)
			time.Sleep(3 * time.Hour) // beyond the retention and the schedule
			requirePopulated(t, l)
			require.NoError(t, l.Close())
			require.Equal(t, logged.Count("their member stopped"), logged.Count("\n"), "only the dead worker's job may be reported: %s", &logged)
		}
	})
}

func TestReadOnlyRejectsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, dir, topics := fixture.Context(t), t.TempDir(), []string{"t"}
		require.NoError(t, populate(t, dir).Close())
		l := fixture.Open(t, leat.Config{Dir: dir, ReadOnly: true})
		job, all := leat.JobID{Topic: "t", Offset: 2}, leat.JobSelection{All: true}
		began := time.Now()
		for call, err := range map[string]error{
			"CreateTopic":        fixture.OnlyError(l.CreateTopic(ctx, "new", leat.TopicConfig{})),
			"AlterTopic":         l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.Retention = time.Minute }),
			"AddPartitions":      l.AddPartitions(ctx, "t", 2),
			"DeleteTopic":        l.DeleteTopic(ctx, "rows"),
			"DeleteRecords":      fixture.Partition(t, l, "t", 0).DeleteRecords(ctx, 1),
			"ApplyRetention":     fixture.OnlyError(fixture.Topic(t, l, "t").ApplyRetention(ctx)),
			"Compact":            fixture.OnlyError(fixture.Topic(t, l, "rows").Compact(ctx)),
			"Erase":              fixture.OnlyError(l.Erase(ctx, nil)),
			"Checkpoint":         l.Checkpoint(ctx, filepath.Join(dir, "copy")),
			"NewProducer":        fixture.OnlyError(l.NewProducer()),
			"Update":             l.Update(ctx, putRow),
			"Process":            l.Process(ctx, "g", topics, func(*leat.Tx, leat.Record) error { return nil }),
			"JoinGroup":          fixture.OnlyError(l.JoinGroup(ctx, "g", topics)),
			"SetGroupOffsets":    l.SetGroupOffsets(ctx, "g", offsets),
			"ResetGroupOffsets":  fixture.OnlyError(l.ResetGroupOffsets(ctx, "g", leat.Earliest, "t")),
			"DeleteGroupOffsets": l.DeleteGroupOffsets(ctx, "g", first),
			"DeleteGroup":        l.DeleteGroup(ctx, "g"),
			"NewWorker":          fixture.OnlyError(l.NewWorker(ctx, "q", topics)),
			"Work":               l.Work(ctx, "q", topics, func(context.Context, *leat.Job) error { return nil }),
			"AlterQueue":         l.AlterQueue(ctx, "q", func(c *leat.QueueConfig) { c.MaxAttempts = 2 }),
			"DetachQueue":        l.DetachQueue(ctx, "q", "t"),
			"DeleteQueue":        l.DeleteQueue(ctx, "q"),
			"Redrive":            fixture.OnlyError(l.Redrive(ctx, "q")),
			"CancelJob":          fixture.OnlyError(l.CancelJob(ctx, "q", job)),
			"RescheduleJob":      fixture.OnlyError(l.RescheduleJob(ctx, "q", job, began.Add(time.Hour))),
			"CancelJobs":         fixture.OnlyError(l.CancelJobs(ctx, "q", all)),
			"RunJobs":            fixture.OnlyError(l.RunJobs(ctx, "q", all)),
			"SetSchedule":        l.SetSchedule(ctx, leat.Schedule{Name: "new", Every: time.Hour, Topic: "t"}),
			"DeleteSchedule":     l.DeleteSchedule(ctx, "s"),
		} {
			assert.ErrorIs(t, err, leat.ErrReadOnly, call)
			assert.NotErrorIs(t, err, leat.ErrOutcomeUnknown, call)
		}
		require.Zero(t, time.Since(began), "a rejection is not retried")

		addr, dial := leattest.ServeKafkaInMemory(t, l)
		client := fixture.NewKafkaClient(t, addr, kgo.Dialer(dial), kgo.DisableIdempotentWrite())
		adm := kadm.NewClient(client)
		var at kadm.Offsets
		at.AddOffset("t", 0, 2, -1)
		transaction, err := (&kmsg.InitProducerIDRequest{TransactionalID: new("x"), TransactionTimeoutMillis: 1000, ProducerID: -1, ProducerEpoch: -1}).RequestWith(ctx, client)
		require.NoError(t, err)
		for request, err := range map[string]error{
			"Produce":        client.ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr(),
			"OffsetCommit":   adm.CommitAllOffsets(ctx, "g", at),
			"DeleteGroups":   fixture.OnlyError(adm.DeleteGroup(ctx, "g")),
			"CreateTopics":   fixture.OnlyError(adm.CreateTopic(ctx, 1, 1, nil, "new")),
			"InitProducerID": kerr.ErrorForCode(transaction.ErrorCode),
		} {
			assert.ErrorIs(t, err, kerr.PolicyViolation, request)
		}
		requirePopulated(t, l)
	})
}

func TestReadersExcludeOnlyWriters(t *testing.T) {
	for _, hasLockFile := range []bool{true, runtime.GOOS != "linux"} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			reading, writing := leat.Config{Dir: dir, ReadOnly: true}, leat.Config{Dir: dir}
			writer := fixture.Open(t, writing)
			if !hasLockFile {
				require.NoError(t, os.Remove(filepath.Join(dir, "LOCK")))
			}
			require.ErrorIs(t, fixture.OnlyError(leat.Open(t.Context(), reading)), leat.ErrLocked)
			require.NoError(t, writer.Close())

			readers := []*leat.Log{fixture.Open(t, reading), fixture.Open(t, reading)}
			require.ErrorIs(t, fixture.OnlyError(leat.Open(t.Context(), writing)), leat.ErrLocked)
			opened := make(chan *leat.Log, 1)
			openWaiting(t, writing, opened)
			for _, r := range readers {
				time.Sleep(time.Second)
				require.Empty(t, opened)
				require.NoError(t, r.Close())
			}
			require.NoError(t, (<-opened).Close())
		})
	}
}

func TestReadOnlyReadsTieredRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := t.TempDir()
		cfg := leat.Config{Dir: t.TempDir(), Remote: &leat.RemoteConfig{Bucket: leat.DirBucket(bucket)}}
		l := fixture.Open(t, cfg)
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Second, SegmentAge: time.Second})
		fixture.ProduceEach(t, l, "t", 0, values...)
		time.Sleep(time.Minute)
		require.NotZero(t, l.Metrics().Remote.TieredBytes)
		require.NoError(t, l.Close())

		defer fixture.WatchFiles(t, bucket)()
		defer fixture.WatchFiles(t, cfg.Dir)()
		cfg.ReadOnly = true
		l = fixture.Open(t, cfg)
		time.Sleep(time.Hour)
		require.Equal(t, values, fixture.CommittedValues(t, l, "t"))
		require.Empty(t, l.Alerts())
		require.NoError(t, l.Close())
		require.False(t, cfg.Remote.ReadOnly, "the caller's config")

		cfg.Dir = t.TempDir()
		defer fixture.WatchFiles(t, cfg.Dir)()
		require.ErrorIs(t, fixture.OnlyError(leat.Open(t.Context(), cfg)), leat.ErrForeignDirectory, "no restore")
		cfg.Dir = filepath.Join(cfg.Dir, "missing")
		require.ErrorIs(t, fixture.OnlyError(leat.Open(t.Context(), cfg)), fs.ErrNotExist)
	})
}

func TestReadOnlyRejectsSettingsThatWrite(t *testing.T) {
	for _, cfg := range []leat.Config{
		{InMemory: true}, {Dir: "d", Cluster: &replication.Config{}}, {Dir: "d", Socket: leat.UnixSocket()}, {Dir: "d", EndBackup: true},
		{Dir: "d", ResetDeletionPolicy: true}, {Dir: "d", Remote: &leat.RemoteConfig{TakeOver: true}},
	} {
		cfg.ReadOnly = true
		require.ErrorContains(t, cfg.Validate(), `"ReadOnly"`)
	}
}

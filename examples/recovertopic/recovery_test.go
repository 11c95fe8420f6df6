package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// scene is a running Log with an encrypted backup.
type scene struct {
	*testing.T
	ctx                                context.Context
	log                                *leat.Log
	bucket                             leat.Bucket
	data, restored, bucketURL, keyFile string
}

func newScene(t *testing.T, cfg leat.TopicConfig) *scene {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	s := &scene{T: t, ctx: ctx, data: t.TempDir(), restored: t.TempDir(), keyFile: filepath.Join(t.TempDir(), "key")}
	dir, key := t.TempDir(), bytes.Repeat([]byte{7}, 32)
	s.bucketURL = (&url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(dir), "/")}).String()
	require.NoError(t, os.WriteFile(s.keyFile, []byte(hex.EncodeToString(key)+" # current\n"), 0o600))
	var err error
	s.bucket, err = leat.EncryptedBucket(leat.DirBucket(dir), key)
	require.NoError(t, err)
	s.log, err = leat.Open(ctx, leat.Config{Dir: s.data, Socket: leat.UnixSocket(), Remote: &leat.RemoteConfig{Bucket: s.bucket}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.log.Close()) })
	s.create("orders", cfg)
	return s
}

func (s *scene) create(topic string, cfg leat.TopicConfig) {
	_, err := s.log.CreateTopic(s.ctx, topic, cfg)
	require.NoError(s, err)
}

func (s *scene) orders() *leat.Topic {
	topic, err := s.log.Topic(s.ctx, "orders")
	require.NoError(s, err)
	return topic
}

func record(key, value string, headers ...leat.Header) leat.Record {
	return leat.Record{Key: []byte(key), Value: []byte(value), Headers: headers}
}

func aged(r leat.Record) leat.Record {
	r.Timestamp = time.Now().Add(-30 * 24 * time.Hour)
	return r
}

// produce writes each record in a batch of its own.
func (s *scene) produce(topic string, records ...leat.Record) {
	for i := range records {
		_, err := write(s.ctx, s.log, topic, leat.KeyPartitioner, each(records[i:i+1]), nil)
		require.NoError(s, err)
	}
}

func (s *scene) records(topic string) (all []leat.Record) {
	for r, err := range read(s.ctx, s.log, topic) {
		require.NoError(s, err)
		all = append(all, r)
	}
	return all
}

func (s *scene) values(topic string) (all []string) {
	for _, r := range s.records(topic) {
		all = append(all, string(r.Value))
	}
	return all
}

// work finishes the next n jobs of a queue, and returns their values. With n = 0, it only attaches the queue.
func (s *scene) work(queue string, n int) (values []string) {
	w, err := s.log.NewWorker(s.ctx, queue, []string{"orders"})
	require.NoError(s, err)
	for len(values) < n {
		jobs, err := w.Take(s.ctx, 1)
		require.NoError(s, err)
		values = append(values, string(jobs[0].Value))
		require.NoError(s, w.Finish(s.ctx, nil, jobs...))
	}
	require.NoError(s, w.Close())
	return values
}

func (s *scene) jobs(queue string) (values []string) {
	for q := (leat.JobQuery{}); ; {
		jobs, next, err := s.log.Jobs(s.ctx, queue, q)
		require.NoError(s, err)
		for _, j := range jobs {
			values = append(values, string(j.Value))
		}
		if q.Page = next; next == "" {
			return values
		}
	}
}

func (s *scene) commit(group string, offset leat.Offset) {
	require.NoError(s, s.log.SetGroupOffsets(s.ctx, group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "orders"}: {Offset: offset}}))
}

func (s *scene) committed(group string) map[int32]leat.Offset {
	offsets, err := s.log.GroupOffsets(s.ctx, group)
	require.NoError(s, err)
	byPartition := map[int32]leat.Offset{}
	for tp, o := range offsets {
		byPartition[tp.Partition] = o.Offset
	}
	return byPartition
}

// lose writes to another topic, deletes the orders, and restores a time before both.
func (s *scene) lose(opts ...leat.RestoreOption) {
	require.NoError(s, s.log.WaitBackup(s.ctx))
	before := time.Now()
	s.create("t", leat.TopicConfig{})
	s.produce("t", record("", "newer"))
	require.NoError(s, s.log.WaitBackup(s.ctx))
	require.NoError(s, s.log.DeleteTopic(s.ctx, "orders"))
	require.NoError(s, s.log.WaitBackup(s.ctx))
	require.NoError(s, leat.Restore(s.ctx, s.bucket, s.restored, before, opts...))
}

// recover runs the command of the guide, with further flags.
func (s *scene) recover(flags ...string) (output string, err error) {
	page, err := os.ReadFile("../../docs/how-to/backup.md")
	require.NoError(s, err)
	command := regexp.MustCompile(`(?m)^ +go run \./examples/recovertopic (.*)`).FindSubmatch(page)
	require.NotNil(s, command)
	args := strings.Fields(string(command[1]))
	for i, arg := range args {
		if value, ok := map[string]string{"restored": s.restored, "data": s.data}[arg]; ok {
			args[i] = value
		}
	}
	var out strings.Builder
	err = run(s.ctx, append(args, flags...), &out)
	return out.String(), err
}

func (s *scene) mustRecover(flags ...string) string {
	output, err := s.recover(flags...)
	require.NoError(s, err)
	topics, err := s.log.Topics(s.ctx)
	require.NoError(s, err)
	for _, t := range topics {
		require.NotContains(s, t.Name, ".recovery-")
	}
	return output
}

func TestDemonstration(t *testing.T) {
	require.NoError(t, demonstrate(t.Context(), io.Discard))
}

func TestRecoveryKeepsRecordsAndConfig(t *testing.T) {
	s := newScene(t, leat.TopicConfig{Partitions: 3, TimestampType: leat.LogAppendTime, Retention: 7 * 24 * time.Hour})
	s.produce("orders", record("ada", "lamp", leat.Header{Key: "\xff"}), record("bob", "desk"), record("eve", "sofa"), record("ada", "rug"),
		leat.Record{Value: bytes.Repeat([]byte{0xff}, 800_000)})
	want, config := s.records("orders"), s.orders().Config()
	require.Len(t, want, 5)
	_, err := s.log.ResetGroupOffsets(s.ctx, "billing", leat.Earliest, "orders")
	require.NoError(t, err)
	s.work("mailer", 0)
	s.lose()

	output := s.mustRecover("-bucket", s.bucketURL, "-key-file", s.keyFile)
	require.ElementsMatch(t, want, s.records("orders"))
	require.Equal(t, []string{"newer"}, s.values("t"))
	require.Equal(t, map[int32]leat.Offset{0: 0, 1: 0, 2: 0}, s.committed("billing"))
	config.Retention = leat.Forever
	require.Equal(t, config.Properties(), s.orders().Config().Properties())
	page, err := os.ReadFile("../../docs/how-to/backup.md")
	require.NoError(t, err)
	for line := range strings.Lines(output) {
		require.Contains(t, string(page), strings.TrimSpace(line))
	}

	_, err = s.recover()
	require.ErrorContains(t, err, "topic orders exists")
	require.ElementsMatch(t, want, s.records("orders"))
}

func TestRecoveryFromAnEncryptedDirectory(t *testing.T) {
	s := newScene(t, leat.TopicConfig{})
	s.produce("orders", record("ada", "lamp"))
	s.lose(leat.WithRestoreEncryption(leat.KeyFile(s.keyFile)))

	_, err := s.recover()
	require.ErrorIs(t, err, leat.ErrEncryptionKey)
	s.mustRecover("-dir-key-file", s.keyFile)
	require.Equal(t, []string{"lamp"}, s.values("orders"))
}

func TestRecoveryKeepsJobsWhoseRecordsExpired(t *testing.T) {
	s := newScene(t, leat.TopicConfig{Retention: 7 * 24 * time.Hour})
	require.NoError(t, s.log.AlterQueue(s.ctx, "mailer", func(c *leat.QueueConfig) { c.Start = "latest" }))
	s.work("mailer", 0)
	s.produce("orders", aged(record("a", "delayed", leat.NotBefore(time.Now().Add(time.Hour)))), aged(record("b", "expired")),
		record("c", "read"), record("d", "unread"))
	require.Equal(t, []string{"expired", "read", "unread"}, s.work("mailer", 3))
	_, err := s.orders().ApplyRetention(s.ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"read", "unread"}, s.values("orders"))
	s.work("auditor", 0)
	s.commit("billing", 3)
	s.lose()

	s.mustRecover()
	require.Equal(t, []string{"delayed", "read", "unread"}, s.values("orders"))
	require.Equal(t, map[int32]leat.Offset{0: 2}, s.committed("billing"))
	for _, queue := range []string{"mailer", "auditor"} {
		require.NoError(t, s.log.AlterQueue(s.ctx, queue, func(c *leat.QueueConfig) {
			require.True(t, c.Paused)
			c.Paused = false
		}))
		require.Equal(t, []string{"read", "unread"}, s.work(queue, 2))
	}
	require.Equal(t, []string{"delayed"}, s.jobs("mailer"))
	require.Empty(t, s.jobs("auditor"))
}

func TestRecoveryKeepsARedrivenJobWhoseRecordWasDeleted(t *testing.T) {
	s := newScene(t, leat.TopicConfig{})
	s.produce("orders", record("a", "failed"))
	w, err := s.log.NewWorker(s.ctx, "mailer", []string{"orders"})
	require.NoError(t, err)
	jobs, err := w.Take(s.ctx, 1)
	require.NoError(t, err)
	require.NoError(t, w.Finish(s.ctx, leat.Reject(nil), jobs...))
	require.NoError(t, w.Close())
	require.Eventually(t, func() bool {
		q, err := s.log.DescribeQueue(s.ctx, "mailer")
		return err == nil && q.DeadLetters == 1
	}, time.Minute, time.Millisecond)
	p, err := s.orders().Partition(0)
	require.NoError(t, err)
	require.NoError(t, p.DeleteRecords(s.ctx, 1))
	_, err = s.log.Redrive(s.ctx, "mailer")
	require.NoError(t, err)
	s.lose()

	s.mustRecover()
	require.Equal(t, []string{"failed"}, s.jobs("mailer"))
}

func TestRecoveryReportsJobsWhoseRecordsWereCompacted(t *testing.T) {
	s := newScene(t, leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	s.produce("orders", record("a", "first"), record("b", "delayed", leat.NotBefore(time.Now().Add(time.Hour))), record("b", "newest"))
	s.work("mailer", 2)
	_, err := s.orders().Compact(s.ctx)
	require.NoError(t, err)
	s.commit("billing", 3)
	s.lose()

	require.Contains(t, s.mustRecover(), "omitted job orders:0:1 of queue mailer")
	require.Equal(t, []string{"first", "newest"}, s.values("orders"))
	require.Equal(t, map[int32]leat.Offset{0: 2}, s.committed("billing"))
	require.True(t, s.orders().Config().Table)
}

func TestRecoveryAppendsNewerRecordsAfterAFailedRun(t *testing.T) {
	s := newScene(t, leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Hour, Retention: leat.Forever})
	s.produce("orders", aged(record("a", "tiered")))
	_, err := s.orders().ApplyRetention(s.ctx)
	require.NoError(t, err)
	require.Positive(t, s.log.Metrics().Remote.TieredBytes)
	s.lose()
	s.create("orders", leat.TopicConfig{Partitions: 4})
	s.produce("orders", record("a", "newer"))

	_, err = s.recover()
	require.ErrorContains(t, err, "-keep-newer")
	_, err = s.recover("-keep-newer") // without the bucket
	require.ErrorContains(t, err, "the copy is incomplete")
	_, err = s.recover("-keep-newer")
	require.ErrorContains(t, err, "an earlier run has left")
	require.NoError(t, s.log.DeleteTopic(s.ctx, "orders"))
	s.mustRecover("-keep-newer", "-bucket", s.bucketURL, "-key-file", s.keyFile)
	require.Equal(t, []string{"tiered", "newer"}, s.values("orders"))
}

func TestRecoveryStopsAtAnOpenTransaction(t *testing.T) {
	s := newScene(t, leat.TopicConfig{})
	s.produce("orders", record("a", "old"))
	s.lose()
	s.create("orders", leat.TopicConfig{})
	addr := leattest.ServeKafka(t, s.log, leat.WithKafkaDial())
	client, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.TransactionalID("shop"))
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.BeginTransaction())
	require.NoError(t, client.ProduceSync(s.ctx, &kgo.Record{Topic: "orders", Value: []byte("pending")}).FirstErr())

	_, err = s.recover("-keep-newer")
	require.ErrorContains(t, err, "open transaction")
	require.NoError(t, client.EndTransaction(s.ctx, kgo.TryCommit))
	require.Eventually(t, func() bool { return len(s.values("orders")) == 1 }, time.Minute, 10*time.Millisecond)
	s.mustRecover("-keep-newer", "-dir", "", "-addr", addr)
	require.Equal(t, []string{"old", "pending"}, s.values("orders"))
}

func TestRecoveryKeepsEachTickOnce(t *testing.T) {
	s := newScene(t, leat.TopicConfig{})
	s.produce("orders", record("a", "old"))
	s.lose()
	s.create("orders", leat.TopicConfig{})
	schedule := leat.Schedule{Name: "poll", Every: time.Second, CatchUp: true, Topic: "orders", Value: []byte("tick")}
	require.NoError(t, s.log.SetSchedule(s.ctx, schedule))
	awaitRecords := func(n int) {
		require.Eventually(t, func() bool { return len(s.records("orders")) >= n }, time.Minute, 50*time.Millisecond)
	}
	awaitRecords(1)
	first := s.records("orders")[0].Tick()

	// A tick arrives while the schedule is diverted.
	require.NoError(t, (&recovery{live: s.log, topic: "orders"}).divertSchedules(s.ctx))
	require.Eventually(t, func() bool { return len(s.records("orders.recovery-ticks")) > 0 }, time.Minute, 50*time.Millisecond)
	s.mustRecover("-keep-newer")
	awaitRecords(len(s.records("orders")) + 1)
	records := s.records("orders")
	require.Equal(t, "old", string(records[0].Value))
	for i, r := range records[1:] {
		require.Equal(t, first.Add(time.Duration(i)*time.Second), r.Tick())
	}
}

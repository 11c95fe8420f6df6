package queue

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestQueueRetentionAndDeleteRecords(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *leat.TopicConfig) { c.Retention = time.Second }))
		later := leat.NotBefore(time.Now().Add(time.Minute))
		for _, r := range []leat.Record{jobRecord("deleted", later), jobRecord("delayed", later), jobRecord("running"), jobRecord("unread")} {
			x.produce(r)
		}
		w := x.worker("q", "t")
		running := x.take(w, "running")
		topic := fixture.Topic(x, x.l, "t")
		p := x.partition("t")
		retain := func() leat.Offset {
			_, err := topic.ApplyRetention(x.ctx)
			require.NoError(x, err)
			info, err := p.Info(x.ctx)
			require.NoError(x, err)
			return info.LogStart
		}
		time.Sleep(2 * time.Second)
		require.EqualValues(x, 2, retain())
		require.NoError(x, w.Finish(x.ctx, nil, running...))
		require.EqualValues(x, 3, retain())
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.Keep = false }))
		require.EqualValues(x, 4, retain())
		require.NoError(x, p.DeleteRecords(x.ctx, 1))
		require.Equal(x, leat.QueueCounts{Delayed: 1}, x.counts())
		x.take(w, "delayed")
		require.Equal(x, leat.QueueCounts{InFlight: 1}, x.counts())
	})
}

func TestQueueFollowsTopics(t *testing.T) {
	onBothEngines(t, func(c *leat.QueueConfig) { c.Start = "latest" }, func(x *queueTest) {
		x.produce(jobRecord("old"))
		fixture.CreateTopic(x, x.l, "urgent", leat.TopicConfig{})
		w, err := x.l.NewWorker(x.ctx, "q", []string{"urgent", "t"}, leat.WithPriority())
		require.NoError(x, err)
		x.produce(jobRecord("normal"), leat.Record{Topic: "urgent", Value: []byte("urgent")})
		normal := x.take(w, "urgent", "normal")[1]
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		fixture.Produce(x.T, x.l, "t", 1, "added")
		x.take(w, "added")

		var id base.PartitionID // in a cluster, the test's node stores no partition
		if x.cluster == nil {
			id = fixture.StoredPartition(x, x.l, "t", 0).ID()
		}
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		_, err = w.Take(x.ctx, 1)
		require.ErrorIs(x, err, leat.ErrTopicDeleted)
		if x.cluster == nil {
			left, err := fixture.Store(x.l).ShareGroups(id)
			require.NoError(x, err)
			require.Empty(x, left)
		}

		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		again := x.worker("q", "t")
		x.produce(jobRecord("new"))
		require.Equal(x, 1, x.take(again, "new")[0].Attempt)
		require.Error(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Ack(normal) }), "a job of the deleted topic")
	})
}

func TestQueueReadsCompressedAndTransactionalBatches(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		stored := fixture.StoredPartition(x, x.l, "t", 0)
		add := func(batch []byte, err error) {
			require.NoError(x, err)
			a := storetype.Append{Partition: stored, Ended: -1, Batch: batch}
			a.Header, err = recordbatch.ParseHeader(batch)
			require.NoError(x, errors.Join(err, fixture.Store(x.l).Append([]*storetype.Append{&a}, storetype.AppendHooks{}), a.Err))
		}
		ms := time.Now().UnixMilli()
		var values []string
		for i, codec := range []recordbatch.Codec{recordbatch.Gzip, recordbatch.Snappy, recordbatch.LZ4, recordbatch.Zstd, recordbatch.Zstd} {
			values = append(values, strings.Repeat(strconv.Itoa(i), 200))
			var b recordbatch.Builder
			b.Reset(nil)
			require.NoError(x, b.Append(ms, nil, []byte(values[i]), nil))
			add(b.Finish(recordbatch.FinishOptions{Codec: codec, ProducerID: int64(100 + i), Transactional: true}))
		}
		w := x.worker("q", "t")
		x.takeNothing(w, time.Second)
		require.NoError(x, x.l.AlterQueue(x.ctx, "uncommitted", func(c *leat.QueueConfig) { c.ReadCommitted = false }))
		x.take(x.worker("uncommitted", "t"), values...)

		for i := range values {
			add(recordbatch.BuildMarker(recordbatch.Marker{Commit: i != 3}, int64(100+i), 0, ms), nil)
		}
		require.Equal(x, leat.QueueCounts{Ready: 4}, x.counts(), "without markers and aborted records")
		committed := append(values[:3], values[4])
		require.NoError(x, w.Finish(x.ctx, leat.Snooze(time.Second), x.take(w, committed...)...))
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, committed...)...))
		x.takeNothing(w, time.Second)
		require.Equal(x, leat.QueueCounts{}, x.counts())
	})
}

func TestQueueWithoutReadCommittedGetsOnlyCommittedUpdates(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		topic := fixture.Topic(x, x.l, "t")
		aborted, committed, client := recordbatch.UpdateProducerID(1), recordbatch.UpdateProducerID(2), int64(3)
		begin := func(producer int64, value string) {
			o := recordbatch.FinishOptions{ProducerID: producer, Transactional: true}
			fixture.AppendBatch(x, x.l, topic, 0, batchtest.OfValues(x, o, time.Now().UnixMilli(), value))
		}
		end := func(producer int64, commit bool) {
			fixture.AppendBatch(x, x.l, topic, 0, recordbatch.BuildMarker(recordbatch.Marker{Commit: commit}, producer, 0, time.Now().UnixMilli()))
		}
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.ReadCommitted = false }))
		begin(client, "client")
		begin(aborted, "aborted")
		begin(committed, "committed")
		w := x.worker("q", "t")
		x.take(w, "client")
		end(aborted, false)
		x.takeNothing(w, time.Second)
		end(committed, true)
		x.take(w, "committed")
		x.takeNothing(w, time.Second)
	})
}

func TestQueueOfCompactedTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		topic := fixture.CreateTopic(x, x.l, "c", leat.TopicConfig{CleanupPolicy: leat.Compact, MinCleanableDirtyRatio: -1})
		put := func(value string, headers ...leat.Header) {
			x.produce(leat.Record{Topic: "c", Key: []byte("k"), Value: []byte(value), Headers: headers})
		}
		put("delayed", leat.NotBefore(time.Now().Add(time.Minute)))
		put("running")
		x.take(x.worker("q", "c"), "running")
		put("unread")
		put("newest")
		_, err := topic.Compact(x.ctx)
		require.NoError(x, err)
		x.crash()
		w := x.worker("q", "c")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "newest", "delayed")...))
		require.Equal(x, leat.QueueCounts{}, x.counts())
	})
}

func TestQueueAutoCreatesTopics(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.change = func(c *leat.Config) { c.AutoCreateTopics = true }
		x.restart()
		w := x.worker("q", "new")
		x.produce(leat.Record{Topic: "new", Value: []byte("a")})
		x.take(w, "a")
	})
}

// workerWakeups returns how often a goroutine of package worker has stopped blocking, according to the block profile.
func workerWakeups() (count int64) {
	synctest.Wait()
	var records []runtime.BlockProfileRecord
	for n, complete := 0, false; !complete; {
		records = make([]runtime.BlockProfileRecord, 2*n)
		n, complete = runtime.BlockProfile(records)
	}
	for _, r := range records {
		if slices.ContainsFunc(r.Stack(), func(pc uintptr) bool {
			return strings.Contains(runtime.FuncForPC(pc).Name(), "/internal/queue/worker.")
		}) {
			count += r.Count
		}
	}
	return count
}

func TestWorkerIsWokenOnlyByItsTopics(t *testing.T) {
	runtime.SetBlockProfileRate(1)
	defer runtime.SetBlockProfileRate(0)
	inQueueTest(t, nil, func(x *queueTest) {
		x.worker("q", "t")
		before := workerWakeups()
		fixture.CreateTopic(x, x.l, "other", leat.TopicConfig{})
		require.NoError(x, x.l.AddPartitions(x.ctx, "other", 2))
		require.NoError(x, x.l.AlterTopic(x.ctx, "other", func(c *leat.TopicConfig) { c.Retention = time.Hour }))
		require.NoError(x, x.l.DeleteTopic(x.ctx, "other"))
		require.Equal(x, before, workerWakeups())

		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		require.Greater(x, workerWakeups(), before)
	})
}

func TestWorkLogsWhyItStops(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		logged := x.captureLog()
		require.NoError(x, x.worker("closed", "t").Close())
		fixture.CreateTopic(x, x.l, "gone", leat.TopicConfig{Partitions: 3})
		done := make(chan error)
		go func() {
			done <- x.l.Work(x.ctx, "q", []string{"t", "gone"}, func(context.Context, *leat.Job) error { return nil })
		}()
		synctest.Wait()
		require.NoError(x, x.l.DeleteTopic(x.ctx, "gone"))
		require.ErrorIs(x, <-done, leat.ErrTopicDeleted)
		lines := logged.with("worker stopped")
		require.Len(x, lines, 1)
		require.Regexp(x, `level=WARN .* group=q err=.*gone.*topic was deleted`, lines[0])
	})
}

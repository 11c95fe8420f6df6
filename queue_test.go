package leat

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/queue"
)

// queueTest is a Log in a bubble, with the topic "t" and the queue "q".
type queueTest struct {
	*testing.T
	ctx context.Context
	fs  *vfs.MemFS
	l   *Log

	cluster *queueCluster // nil for a standalone Log
}

func inQueueTest(t *testing.T, alter func(*QueueConfig), fn func(x *queueTest)) {
	runQueueTest(t, (*queueTest).open, alter, fn)
}

func runQueueTest(t *testing.T, open func(*queueTest), alter func(*QueueConfig), fn func(x *queueTest)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
		defer cancel()
		x := &queueTest{T: t, ctx: ctx, fs: vfs.NewCrashableMem()}
		open(x)
		mustTopic(t, x.l, "t", TopicConfig{})
		if alter != nil {
			require.NoError(t, x.l.AlterQueue(ctx, "q", alter))
		}
		fn(x)
	})
}

func (x *queueTest) open() {
	x.l = openTest(x, Config{fs: x.fs, Logger: slog.New(slog.DiscardHandler), Groups: GroupsConfig{OffsetsPartitions: 1}})
}

// crash continues with what is durable.
func (x *queueTest) crash() {
	if x.cluster != nil {
		x.crashNode()
		return
	}
	x.fs = x.fs.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(x, x.l.Close())
	x.open()
}

func (x *queueTest) produce(rs ...Record) {
	x.Helper()
	if x.cluster != nil {
		x.produceWithoutMarkers(rs)
		return
	}
	require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return tx.Produce(rs...) }))
}

func jobRecord(value string, headers ...Header) Record {
	return Record{Topic: "t", Value: []byte(value), Headers: headers}
}

func (x *queueTest) worker(group, topic string, opts ...WorkOption) *Worker {
	x.Helper()
	w, err := x.l.NewWorker(x.ctx, group, []string{topic}, opts...)
	require.NoError(x, err)
	return w
}

func (x *queueTest) take(w *Worker, values ...string) (jobs []*Job) {
	x.Helper()
	var got []string
	for len(jobs) < len(values) {
		more, err := w.Take(x.ctx, len(values)-len(jobs))
		require.NoError(x, err)
		for _, j := range more {
			jobs, got = append(jobs, j), append(got, string(j.Value))
		}
	}
	require.Equal(x, values, got)
	return jobs
}

func (x *queueTest) takeNothing(w *Worker, d time.Duration) {
	x.Helper()
	ctx, cancel := context.WithTimeout(x.ctx, d)
	defer cancel()
	_, err := w.Take(ctx, 1)
	require.ErrorIs(x, err, context.DeadlineExceeded)
}

func (x *queueTest) counts() QueueCounts {
	x.Helper()
	x.settle()
	info, err := x.l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	info.Oldest = time.Time{}
	return info.QueueCounts
}

// end returns the end offset of a topic, as if transactions had no markers.
func (x *queueTest) end(topic string) Offset {
	if x.cluster != nil {
		return x.countRecords(topic)
	}
	return x.l.catalog.topic(topic).state.Load().partitions[0].at.HighWatermark()
}

// work runs Work until the returned function is called.
func (x *queueTest) work(fn func(context.Context, *Job) error, opts ...WorkOption) (stop func()) {
	ctx, cancel := context.WithCancel(x.ctx)
	done := make(chan error, 1)
	go func() { done <- x.l.Work(ctx, "q", []string{"t"}, fn, opts...) }()
	return func() {
		cancel()
		require.Equal(x, context.Canceled, <-done)
	}
}

func TestQueueSlowJobBlocksNoOther(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		const n = 6000
		rs := make([]Record, n)
		for i := range rs {
			rs[i] = jobRecord("v")
		}
		x.produce(rs...)
		var runs [n]atomic.Int32
		stop := x.work(func(ctx context.Context, j *Job) error {
			if runs[j.Offset].Add(1); j.Offset == 0 {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		time.Sleep(2 * time.Minute) // four lock durations
		require.Equal(x, QueueCounts{InFlight: 1}, x.counts())
		stop()
		for i := range runs {
			require.EqualValues(x, 1, runs[i].Load(), "offset %d", i)
		}
		require.Equal(x, 1, x.take(x.worker("q", "t"), "v")[0].Attempt, "the shutdown counts no attempt")
	})
}

func TestQueueOrderByKeyAcrossRetries(t *testing.T) {
	onBothEnginesInSoak(t, func(c *QueueConfig) { c.OrderByKey = true }, func(x *queueTest) {
		var rs []Record
		want := make(map[string][]Offset)
		for i := range 200 {
			key := strconv.Itoa(i % 7)
			rs, want[key] = append(rs, Record{Topic: "t", Key: []byte(key)}), append(want[key], Offset(i))
		}
		x.produce(rs...)
		var mu sync.Mutex
		got := make(map[string][]Offset)
		stop := x.work(func(_ context.Context, j *Job) error {
			if j.Offset%20 == 0 && j.Attempt == 1 {
				return errors.New("failed")
			}
			mu.Lock()
			defer mu.Unlock()
			got[string(j.Key)] = append(got[string(j.Key)], j.Offset)
			return nil
		})
		time.Sleep(time.Minute)
		stop()
		require.Equal(x, want, got)
	})
}

func TestQueueDelaysAndTimeouts(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		x.produce(jobRecord("warm-up")) // a cluster takes time for its first record
		w := x.worker("q", "t", WithJobTimeout(time.Minute))
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "warm-up")...))
		start := time.Now()
		x.produce(jobRecord("late", NotBefore(start.Add(10*time.Minute))), jobRecord("foreign", Header{Key: queue.OnlyGroupHeader, Value: []byte("other")}), jobRecord("now"))
		require.NoError(x, w.Finish(x.ctx, Snooze(5*time.Second), x.take(w, "now")...))
		require.Equal(x, QueueCounts{Delayed: 2}, x.counts())
		snoozed := x.take(w, "now")[0]
		require.Equal(x, []any{1, 5 * time.Second}, []any{snoozed.Attempt, time.Since(start)})

		again := x.take(w, "now")[0]
		require.InDelta(x, 66, time.Since(start).Seconds(), 0.3, "the timeout and the first backoff")
		require.Equal(x, []any{2, errJobTimeout.Error()}, []any{again.Attempt, again.LastError})
		require.ErrorIs(x, w.Finish(x.ctx, nil, snoozed, again), ErrLockLost)

		x.take(w, "late")
		require.Equal(x, 10*time.Minute, time.Since(start))
		require.Equal(x, QueueCounts{InFlight: 1}, x.counts())
	})
}

func TestQueueDeadLettersAndRedrive(t *testing.T) {
	onBothEngines(t, func(c *QueueConfig) { c.MaxAttempts = 2 }, func(x *queueTest) {
		mustTopic(x, x.l, "dlq.q", TopicConfig{MaxMessageBytes: 1000})
		large := strings.Repeat("x", 2000)
		x.produce(jobRecord("a", Header{Key: "own", Value: []byte("1")}), jobRecord(large))
		other := x.worker("other", "t")
		require.NoError(x, other.Finish(x.ctx, nil, x.take(other, "a", large)...))
		w := x.worker("q", "t")
		jobs := x.take(w, "a", large)
		require.NoError(x, w.Finish(x.ctx, errors.New("first"), jobs[0]))
		require.NoError(x, w.Finish(x.ctx, errors.New("second"), x.take(w, "a")...))
		require.NoError(x, w.Finish(x.ctx, fmt.Errorf("wrapped: %w", Reject(nil)), jobs[1]))
		require.Equal(x, QueueCounts{}, x.counts())

		letters := x.take(x.worker("reader", "dlq.q"), "a", "")
		headers := make(map[string]string)
		for _, h := range letters[0].Headers {
			headers[strings.TrimPrefix(h.Key, "__dlq.errors.")] = string(h.Value)
		}
		require.Equal(x, map[string]string{"own": "1", deadCopyHeader: "", "topic": "t", "partition": "0", "offset": "0",
			"group": "q", "delivery.count": "2", "message": "second"}, headers)

		for round := range 2 { // a redriven job can die and be redriven again
			for _, want := range []int{1, 0} {
				sent, err := x.l.Redrive(x.ctx, "q")
				require.NoError(x, err)
				require.Equal(x, want, sent, "round %d", round)
			}
			j := x.take(w, "a")[0]
			require.Equal(x, []any{1, 2}, []any{j.Attempt, len(j.Headers)})
			require.NoError(x, w.Finish(x.ctx, Reject(nil), j))
			x.settle()
		}
		x.takeNothing(other, time.Second)
		require.EqualValues(x, 4, x.end("dlq.q"))
	})
}

func TestQueueWithoutDeadLetterTopic(t *testing.T) {
	onBothEnginesInSoak(t, func(c *QueueConfig) { c.DeadLetterTopic = "dlq.later" }, func(x *queueTest) {
		x.produce(jobRecord("a"), jobRecord("b"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, Reject(nil), x.take(w, "a")...))
		b := x.take(w, "b")
		require.Equal(x, QueueCounts{InFlight: 1, Dead: 1}, x.counts())
		mustTopic(x, x.l, "dlq.later", TopicConfig{})
		time.Sleep(time.Minute)
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *QueueConfig) { c.DeadLetterTopic = "" }))
		require.NoError(x, w.Finish(x.ctx, Reject(nil), b...))
		require.Equal(x, QueueCounts{}, x.counts())
		require.EqualValues(x, 1, x.end("dlq.later"))
	})
}

func TestQueuePoisonJobDiesAlone(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		x.produce(jobRecord("poison"), jobRecord("good"))
		for range 2 {
			x.take(x.worker("q", "t"), "poison", "good")
			x.crash()
		}
		for crashes := 2; crashes < 5; {
			w := x.worker("q", "t")
			for survived := true; survived; {
				jobs, err := w.Take(x.ctx, 10)
				require.NoError(x, err)
				require.Len(x, jobs, 1, "one suspect at a time")
				if survived = string(jobs[0].Value) == "good"; survived {
					require.NoError(x, w.Finish(x.ctx, nil, jobs...))
				}
			}
			x.crash()
			crashes++
		}
		x.counts() // loads the queue
		require.Zero(x, x.counts().Dead)
		x.take(x.worker("reader", "dlq.q"), "poison")
		require.EqualValues(x, 1, x.end("dlq.q"))
	})
}

func TestQueueAckInTransaction(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "out", TopicConfig{})
		x.produce(jobRecord("with record"), jobRecord("alone"), jobRecord("aborted"), jobRecord("open"))
		w := x.worker("q", "t")
		jobs := x.take(w, "with record", "alone", "aborted", "open")
		emit := func(j *Job) error {
			return x.l.Update(x.ctx, func(tx *Tx) error {
				_ = tx.Ack(j, j) // ignoring the error must not store the record
				return tx.Produce(Record{Topic: "out"})
			})
		}
		require.NoError(x, emit(jobs[0]))
		require.ErrorIs(x, emit(jobs[0]), ErrLockLost)
		require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return tx.Ack(jobs[1]) }))
		mustTopic(x, x.l, "gone", TopicConfig{})
		require.ErrorIs(x, x.l.Update(x.ctx, func(tx *Tx) error {
			return errors.Join(tx.Ack(jobs[2]), tx.Produce(Record{Topic: "gone"}), x.l.DeleteTopic(x.ctx, "gone"))
		}), ErrTopicDeleted)
		require.NoError(x, w.Finish(x.ctx, Snooze(time.Second), jobs[2]), "the failed commit must leave no hold")
		_, err := jobs[3].source.leader.Hold(x.ctx, w.member, queue.Owner{}, []queue.Ack{jobs[3].ack(queue.Accept)})
		require.NoError(x, err)
		synctest.Wait()
		x.crash()

		w = x.worker("q", "t")
		x.take(w, "open", "aborted")
		x.takeNothing(w, time.Minute)
		require.EqualValues(x, 1, x.end("out"))
	})
}

func TestQueueRetentionAndDeleteRecords(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *TopicConfig) { c.Retention = time.Second }))
		later := NotBefore(time.Now().Add(time.Minute))
		for _, r := range []Record{jobRecord("deleted", later), jobRecord("delayed", later), jobRecord("running"), jobRecord("unread")} {
			x.produce(r)
		}
		w := x.worker("q", "t")
		running := x.take(w, "running")
		topic := x.l.catalog.topic("t")
		p := topic.state.Load().partitions[0]
		retain := func() Offset {
			_, err := topic.ApplyRetention(x.ctx)
			require.NoError(x, err)
			start, _, err := p.at.Bounds(x.ctx)
			require.NoError(x, err)
			return start
		}
		time.Sleep(2 * time.Second)
		require.EqualValues(x, 2, retain())
		require.NoError(x, w.Finish(x.ctx, nil, running...))
		require.EqualValues(x, 3, retain())
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *QueueConfig) { c.Keep = false }))
		require.EqualValues(x, 4, retain())
		require.NoError(x, p.DeleteRecords(x.ctx, 1))
		x.take(w, "delayed")
		require.Equal(x, QueueCounts{InFlight: 1}, x.counts())
	})
}

func TestQueueFollowsTopics(t *testing.T) {
	onBothEngines(t, func(c *QueueConfig) { c.Start = "latest" }, func(x *queueTest) {
		x.produce(jobRecord("old"))
		mustTopic(x, x.l, "urgent", TopicConfig{})
		w, err := x.l.NewWorker(x.ctx, "q", []string{"urgent", "t"}, WithPriority())
		require.NoError(x, err)
		x.produce(jobRecord("normal"), Record{Topic: "urgent", Value: []byte("urgent")})
		x.take(w, "urgent", "normal")
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		produceTo(x.T, x.l, "t", 1, "added")
		x.take(w, "added")

		id := x.l.catalog.topic("t").state.Load().partitions[0].at.ID()
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		_, err = w.Take(x.ctx, 1)
		require.ErrorIs(x, err, ErrTopicDeleted)
		left, err := x.l.store.ShareGroups(id)
		require.NoError(x, err)
		require.Empty(x, left)
	})
}

func TestQueueIsAGroup(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "a")...))
		groups, err := x.l.Groups(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []GroupInfo{{Group: "q", State: GroupEmpty}}, groups)
		mustJoin(x.T, x.l, "consumers", []string{"t"})
		_, err = x.l.NewWorker(x.ctx, "consumers", []string{"t"})
		require.ErrorIs(x, err, ErrUnknownGroup)
		for _, alter := range []func(*QueueConfig){
			func(c *QueueConfig) { c.MaxAttempts = 1 },
			func(c *QueueConfig) { c.DeadLetterTopic = "t" },
			func(c *QueueConfig) { c.Start = "by_duration:PT" },
		} {
			require.ErrorIs(x, x.l.AlterQueue(x.ctx, "invalid", alter), ErrInvalidConfig)
		}
		queues, err := x.l.Queues(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []string{"q"}, queues)

		require.ErrorIs(x, x.l.DeleteQueue(x.ctx, "q"), ErrGroupNotEmpty)
		require.NoError(x, w.Close())
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		_, err = x.l.DescribeQueue(x.ctx, "q")
		require.ErrorIs(x, err, ErrUnknownGroup)
		x.take(x.worker("q", "t"), "a")
	})
}

func TestQueueCloseWaitsForJobs(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		results := make(chan error, 3)
		go func() {
			results <- x.l.Work(x.ctx, "q", []string{"t"}, func(ctx context.Context, j *Job) error {
				results <- x.l.Close()
				time.Sleep(time.Second)
				results <- x.l.Update(ctx, func(tx *Tx) error { return tx.Ack(j) })
				return errors.New("ignored")
			})
		}()
		require.ErrorIs(x, <-results, ErrInCallback)
		require.NoError(x, x.l.Close())
		require.NoError(x, <-results)
		require.ErrorIs(x, <-results, ErrClosed)
		x.open()
		require.Equal(x, QueueCounts{}, x.counts())
	})
}

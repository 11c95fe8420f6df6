package leat

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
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
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
)

// queueTest is a Log in a bubble, with the topic "t" and the queue "q".
type queueTest struct {
	*testing.T
	ctx context.Context
	fs  *vfs.MemFS
	l   *Log
	// change, if not nil, changes the Config of each Open.
	change func(*Config)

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
	cfg := Config{fs: x.fs, Logger: slog.New(slog.DiscardHandler), Groups: GroupsConfig{OffsetsPartitions: 1}}
	if x.change != nil {
		x.change(&cfg)
	}
	x.l = openTest(x, cfg)
}

func (x *queueTest) restart() {
	require.NoError(x, x.l.Close())
	x.open()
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

func (x *queueTest) partition(topic string) *Partition {
	return x.l.catalog.topic(topic).state.Load().partitions[0]
}

// end returns the end offset of a topic, as if transactions had no markers.
func (x *queueTest) end(topic string) Offset {
	if x.cluster != nil {
		return x.countRecords(topic)
	}
	return x.partition(topic).at.HighWatermark()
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
		x.produce(jobRecord("late", NotBefore(start.Add(10*time.Minute))), jobRecord("foreign", Header{Key: queue.OnlyGroupHeader, Value: []byte("t/other")}), jobRecord("now"))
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
		require.Equal(x, map[string]string{"own": "1", queue.DeadCopyHeader: "", "topic": "t", "partition": "0", "offset": "0",
			"group": "q", "delivery.count": "2", "message": "second"}, headers)

		for round := range 2 { // a redriven job can die and be redriven again
			for _, want := range []int{1, 0} {
				sent, err := x.l.Redrive(x.ctx, "q")
				require.NoError(x, err)
				require.Equal(x, want, sent, "round %d", round)
			}
			j := x.take(w, "a")[0]
			require.Equal(x, []any{1, []Header{{Key: "own", Value: []byte("1")}}}, []any{j.Attempt, j.Headers})
			require.NoError(x, w.Finish(x.ctx, Reject(nil), j))
			x.settle()
		}
		x.takeNothing(other, time.Second)
		require.EqualValues(x, 4, x.end("dlq.q"))
	})
}

// A consumer may copy the headers of a redriven job to the job of the next stage.
func TestQueueIgnoresRedriveHeaderOfOtherTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		only := func(value string) Record {
			return jobRecord(value, Header{Key: queue.OnlyGroupHeader, Value: []byte(value)})
		}
		x.produce(only("t/other"), only("earlier/other"), only("t/q"))
		x.take(x.worker("q", "t"), "earlier/other", "t/q")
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
		synctest.Wait() // the last loss is found without a use of the queue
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

// A transaction may write to the partition of its jobs, and acknowledge jobs of several queues in it.
func TestQueueAckAndProduceInOnePartition(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("first"))
		w, other := x.worker("q", "t"), x.worker("other", "t")
		jobs := append(x.take(w, "first"), x.take(other, "first")...)
		require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return errors.Join(tx.Ack(jobs...), tx.Produce(jobRecord("next"))) }))
		x.take(w, "next")
		x.take(other, "next")
		require.EqualValues(x, 1, x.counts().InFlight)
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
		require.Equal(x, QueueCounts{Delayed: 1}, x.counts())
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
		normal := x.take(w, "urgent", "normal")[1]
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

		mustTopic(x, x.l, "t", TopicConfig{})
		again := x.worker("q", "t")
		x.produce(jobRecord("new"))
		require.Equal(x, 1, x.take(again, "new")[0].Attempt)
		require.Error(x, x.l.Update(x.ctx, func(tx *Tx) error { return tx.Ack(normal) }), "a job of the deleted topic")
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
		queues, err := x.l.Queues(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []string{"q"}, queues)

		require.ErrorIs(x, x.l.DeleteQueue(x.ctx, "q"), ErrGroupNotEmpty)
		require.ErrorIs(x, x.l.DeleteGroup(x.ctx, "q"), ErrGroupNotEmpty)
		require.NoError(x, w.Close())
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		_, err = x.l.DescribeQueue(x.ctx, "q")
		require.ErrorIs(x, err, ErrUnknownGroup)
		x.take(x.worker("q", "t"), "a")
	})
}

// A worker that a deletion has overlooked stops, and does not create the queue again.
func TestQueueDeletedUnderWorker(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		x.l.release(w)
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		require.NoError(x, x.l.adopt(w))
		_, err := w.Take(x.ctx, 1)
		require.ErrorIs(x, err, ErrUnknownGroup)
	})
}

func TestQueueRejectionAllowsRollback(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustJoin(x.T, x.l, "consumers", []string{"t"})
		_, err := x.l.NewWorker(x.ctx, "consumers", []string{"t"})
		require.ErrorIs(x, err, ErrUnknownGroup)
		require.False(x, x.l.store.HasShares())
	})
}

func TestQueueCloseWaitsForJobs(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		results := make(chan error, 4)
		go func() {
			results <- x.l.Work(x.ctx, "q", []string{"t"}, func(ctx context.Context, j *Job) error {
				results <- x.l.Close()
				time.Sleep(time.Second)
				_, err := x.l.NewWorker(ctx, "q", []string{"t"})
				results <- err
				results <- x.l.Update(ctx, func(tx *Tx) error { return tx.Ack(j) })
				return errors.New("ignored")
			})
		}()
		require.ErrorIs(x, <-results, ErrInCallback)
		require.NoError(x, x.l.Close())
		require.ErrorIs(x, <-results, ErrClosed, "a new worker")
		require.NoError(x, <-results)
		require.ErrorIs(x, <-results, ErrClosed)
		x.open()
		require.Equal(x, QueueCounts{}, x.counts())
	})
}

func TestQueueRejectsInvalidArguments(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		for i, alter := range []func(*QueueConfig){
			nil,
			func(c *QueueConfig) { *c = QueueConfig{} },
			func(c *QueueConfig) { c.OrderByKey, c.MaxAttempts = true, 1 },
			func(c *QueueConfig) { c.MaxAttempts = 1 << 15 },
			func(c *QueueConfig) { c.Backoff = -time.Second },
			func(c *QueueConfig) { c.Backoff = Forever },
			func(c *QueueConfig) { c.BackoffMax = Forever },
			func(c *QueueConfig) { c.LockDuration = time.Second - 1 },
			func(c *QueueConfig) { c.MaxLocks = 100_001 },
			func(c *QueueConfig) { c.DeadLetterTopic = "t" },
			func(c *QueueConfig) { c.DeadLetterTopic = "dlq.a b" },
			func(c *QueueConfig) { c.Start = "by_duration:PT" },
		} {
			require.ErrorIs(x, x.l.AlterQueue(x.ctx, "q", alter), ErrInvalidConfig, "setting %d", i)
		}
		work := func(group string, topics []string, opts ...WorkOption) error {
			return x.l.Work(x.ctx, group, topics, func(context.Context, *Job) error { return nil }, opts...)
		}
		for _, o := range []WorkOption{WithWorkers(0), WithWorkers(workersMax + 1), WithJobTimeout(0), WithShutdownTimeout(-time.Second)} {
			require.ErrorIs(x, work("q", []string{"t"}, o), ErrInvalidConfig)
		}
		require.ErrorIs(x, work("q", nil), ErrInvalidConfig)
		require.ErrorIs(x, work("q", []string{"t", "missing"}), ErrUnknownTopic)
		require.ErrorIs(x, work("", []string{"t"}), ErrInvalidName)
		require.ErrorIs(x, work("q"+redriveSuffix, []string{"t"}), ErrInvalidName)
		require.ErrorIs(x, x.l.Work(x.ctx, "q", []string{"t"}, nil), ErrInvalidConfig)
		_, err := x.l.Redrive(x.ctx, "q")
		require.ErrorIs(x, err, ErrUnknownGroup)
		queues, err := x.l.Queues(x.ctx)
		require.NoError(x, err)
		require.Empty(x, queues)

		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		j := x.take(w, "a")[0]
		copied := *j
		for _, bad := range []*Job{nil, {}, &copied} {
			require.ErrorIs(x, w.Finish(x.ctx, nil, j, bad), ErrInvalidConfig)
			require.ErrorIs(x, x.l.Update(x.ctx, func(tx *Tx) error {
				_ = tx.Ack(j, bad) // ignoring the error must not store the record
				return tx.Produce(jobRecord("effect"))
			}), ErrInvalidConfig)
		}
		require.ErrorIs(x, x.worker("q", "t").Finish(x.ctx, nil, j), ErrInvalidConfig)
		_, err = w.Take(x.ctx, 0)
		require.ErrorIs(x, err, ErrInvalidConfig)
		require.Equal(x, QueueCounts{InFlight: 1}, x.counts())
	})
}

func TestQueueRetriesPanicAndGoexit(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		var seen []string
		stop := x.work(func(_ context.Context, j *Job) error {
			switch seen = append(seen, j.LastError); j.Attempt {
			case 1:
				panic("broken")
			case 2:
				runtime.Goexit()
			}
			return nil
		}, WithWorkers(1))
		time.Sleep(5 * time.Second)
		stop()
		require.Equal(x, []string{"", "panic: broken", errGoexit.Error()}, seen)
		require.Equal(x, QueueCounts{}, x.counts())
	})
}

func TestQueueAckInProcess(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "replies", TopicConfig{})
		mustTopic(x, x.l, "out", TopicConfig{CleanupPolicy: Compact, Table: true})
		rows, err := x.l.Table(x.ctx, "out")
		require.NoError(x, err)
		x.produce(jobRecord("a"), jobRecord("b"), jobRecord("lost"))
		w, jobs := x.worker("q", "t"), make(map[string]*Job)
		for _, j := range x.take(w, "a", "b", "lost") {
			jobs[string(j.Value)] = j
		}
		// The worker does not know that it has lost this job, so only the commit can fail.
		lost := jobs["lost"]
		_, err = lost.source.leader.Exchange(x.ctx, share.Request{Request: queue.Request{Member: w.member}, Acks: []queue.Ack{lost.ack(queue.Return)}})
		require.NoError(x, err)
		produceTo(x, x.l, "replies", 0, "write", "a", "read", "b", "read", "lost", "read", "a")
		process := func() error {
			return x.l.Process(x.ctx, "p", []string{"replies"}, func(tx *Tx, r Record) (err error) {
				if j := jobs[string(r.Value)]; j != nil {
					_ = tx.Ack(j) // ignoring the error must not store the row
				} else if string(r.Value) == "read" {
					_, _, err = tx.Get(rows, r.Value)
				}
				return errors.Join(err, tx.Put(rows, r.Value, r.Value))
			}, StartAt(Earliest))
		}
		require.ErrorIs(x, process(), ErrLockLost)
		require.EqualValues(x, 5, x.end("out"), "the records before it are committed")
		require.Equal(x, QueueCounts{Ready: 1}, x.counts())
		delete(jobs, "lost")
		require.ErrorIs(x, process(), ErrLockLost, "a second acknowledgement")
		require.EqualValues(x, 7, x.end("out"))
		x.crash()
		require.Equal(x, QueueCounts{Ready: 1}, x.counts())
	})
}

func TestQueueReadsCompressedAndTransactionalBatches(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		stored, err := x.partition("t").local()
		require.NoError(x, err)
		add := func(batch []byte, err error) {
			require.NoError(x, err)
			a := store.Append{Partition: stored, Ended: -1, Batch: batch}
			a.Header, err = recordbatch.ParseHeader(batch)
			require.NoError(x, errors.Join(err, x.l.store.Append([]*store.Append{&a}, store.AppendHooks{}), a.Err))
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
		require.NoError(x, x.l.AlterQueue(x.ctx, "uncommitted", func(c *QueueConfig) { c.ReadCommitted = false }))
		x.take(x.worker("uncommitted", "t"), values...)

		for i := range values {
			add(recordbatch.BuildMarker(recordbatch.Marker{Commit: i != 3}, int64(100+i), 0, ms), nil)
		}
		require.Equal(x, QueueCounts{Ready: 4}, x.counts(), "without markers and aborted records")
		committed := append(values[:3], values[4])
		require.NoError(x, w.Finish(x.ctx, Snooze(time.Second), x.take(w, committed...)...))
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, committed...)...))
		x.takeNothing(w, time.Second)
		require.Equal(x, QueueCounts{}, x.counts())
	})
}

func TestQueueOfCompactedTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		topic := mustTopic(x, x.l, "c", TopicConfig{CleanupPolicy: Compact, MinCleanableDirtyRatio: -1})
		put := func(value string, headers ...Header) {
			x.produce(Record{Topic: "c", Key: []byte("k"), Value: []byte(value), Headers: headers})
		}
		put("delayed", NotBefore(time.Now().Add(time.Minute)))
		put("running")
		x.take(x.worker("q", "c"), "running")
		put("unread")
		put("newest")
		_, err := topic.Compact(x.ctx)
		require.NoError(x, err)
		x.crash()
		w := x.worker("q", "c")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "newest", "delayed")...))
		require.Equal(x, QueueCounts{}, x.counts())
	})
}

func TestQueueLockExpires(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		x.produce(jobRecord("a"))
		leader, start := w.sources[0].leader, time.Now()
		for _, m := range []queue.Member{{ID: "kafka"}, {ID: "dead worker", Embedded: true}} {
			res, err := leader.Exchange(x.ctx, share.Request{Request: queue.Request{Member: m, MaxRecords: 1}})
			require.NoError(x, err)
			require.Len(x, res.Deliveries, 1)
			x.produce(jobRecord("b"))
		}
		x.take(w, "b")
		for _, j := range x.take(w, "a", "b") {
			require.Equal(x, []any{2, 30 * time.Second}, []any{j.Attempt, time.Since(start)})
			require.Contains(x, j.LastError, "lock expired")
		}
		require.NoError(x, w.Close())

		causes := make(chan error, 3)
		stop := x.work(func(ctx context.Context, _ *Job) error {
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil
		})
		require.Equal(x, QueueCounts{InFlight: 3}, x.counts())
		require.NoError(x, leader.Alter(x.ctx, share.Change{Kind: share.Reset, Offset: 3}))
		require.ErrorIs(x, <-causes, ErrLockLost)
		stop()
	})
}

func TestQueueLargeDeadLetters(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		limit := func(bytes int) {
			require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *TopicConfig) { c.MaxMessageBytes = bytes }))
		}
		limit(2 << 20)
		large := strings.Repeat("x", 1100<<10) // above the default limit, and a round's
		x.produce(jobRecord(large), jobRecord("small"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, Reject(nil), x.take(w, large, "small")...))
		require.Equal(x, QueueCounts{}, x.counts())

		limit(1 << 20)
		sent, err := x.l.Redrive(x.ctx, "q")
		require.ErrorIs(x, err, ErrRecordTooLarge)
		require.Equal(x, 1, sent)
		limit(2 << 20)
		sent, err = x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, 1, sent)
		x.take(w, "small", large)
	})
}

func TestQueueDeadLettersHarmNoTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "table", TopicConfig{CleanupPolicy: Compact, Table: true})
		x.produce(Record{Topic: "table", Key: []byte("k"), Value: []byte("row")})
		for _, topic := range []string{"table", "dlq.q"} {
			w := x.worker("q", topic)
			require.NoError(x, w.Finish(x.ctx, Reject(nil), x.take(w, "row")...))
			require.Equal(x, QueueCounts{}, x.counts())
		}
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, []any{0, Offset(1), Offset(1)}, []any{sent, x.end("table"), x.end("dlq.q")})
	})
}

func TestQueueCountsRecords(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("dead"), jobRecord("acknowledged"))
		w := x.worker("q", "t")
		jobs := x.take(w, "dead", "acknowledged")
		x.produce(jobRecord("a"), jobRecord("b"))
		require.NoError(x, w.Finish(x.ctx, Reject(nil), jobs[0]))
		require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return errors.Join(tx.Ack(jobs[1]), tx.Produce(jobRecord("c"))) }))
		for redriven := range int64(2) {
			require.Equal(x, QueueCounts{Ready: 3 + redriven}, x.counts())
			info, err := x.l.DescribeQueue(x.ctx, "q")
			require.NoError(x, err)
			require.Equal(x, 1-redriven, info.DeadLetters)
			_, err = x.l.Redrive(x.ctx, "q")
			require.NoError(x, err)
		}
	})
}

func TestQueueOldestIsTheWaitForAWorker(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		due := time.UnixMilli(time.Now().UnixMilli()).Add(time.Minute)
		x.produce(jobRecord("soon", NotBefore(due)), jobRecord("later", NotBefore(due.Add(time.Hour))), jobRecord("now"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "now")...))
		require.NoError(x, w.Close())
		for _, want := range []QueueCounts{{Delayed: 2}, {Ready: 1, Delayed: 1, Oldest: due}} {
			info, err := x.l.DescribeQueue(x.ctx, "q")
			require.NoError(x, err)
			require.Equal(x, want, info.QueueCounts)
			time.Sleep(2 * time.Minute)
		}
	})
}

func TestQueueAutoCreatesTopics(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.change = func(c *Config) { c.AutoCreateTopics = true }
		x.restart()
		w := x.worker("q", "new")
		x.produce(Record{Topic: "new", Value: []byte("a")})
		x.take(w, "a")
	})
}

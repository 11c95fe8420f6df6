package queue

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestQueueParksJobsForever(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"), jobRecord("b"), jobRecord("c"))
		w := x.worker("q", "t")
		jobs := x.take(w, "a", "b", "c")
		for i, outcome := range []error{leat.Snooze(leat.Forever), leat.RetryAfter(leat.Forever, nil), leat.Snooze(-time.Second)} {
			require.NoError(x, w.Finish(x.ctx, outcome, jobs[i]))
		}
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "c")...))
		x.takeNothing(w, time.Second)
		require.Equal(x, leat.QueueCounts{Delayed: 2}, x.counts())
		require.NoError(x, x.partition("t").DeleteRecords(x.ctx, 2))
		require.Equal(x, leat.QueueCounts{}, x.counts())
	})
}

func TestQueueMalformedNotBefore(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.OrderByKey = true }, func(x *queueTest) {
		values := []string{"1798352831121.0", "2027-01-01T00:00:00Z", "9223372036854775808", "", "-9223372036854775808"}
		for _, v := range values {
			x.produce(leat.Record{Topic: "t", Key: []byte("k"), Value: []byte(v), Headers: []leat.Header{{Key: queue.NotBeforeHeader, Value: []byte(v)}}})
		}
		x.take(x.worker("q", "t"), values[4])
		require.Equal(x, leat.QueueCounts{InFlight: 1}, x.counts())

		for _, letter := range x.take(x.worker("audit", "dlq.q"), values[:4]...) {
			require.Contains(x, string(letter.Headers[len(letter.Headers)-1].Value), "leat-not-before must be Unix milliseconds")
		}
	})
}

func TestQueueErrorsNameTheirCause(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		for want, alter := range map[string]func(*leat.QueueConfig){
			"QueueConfig.MaxAttempts":            func(c *leat.QueueConfig) { c.MaxAttempts = 0 },
			"QueueConfig.LockDuration":           func(c *leat.QueueConfig) { c.LockDuration = 0 },
			"exceed BackoffMax, which is 1h0m0s": func(c *leat.QueueConfig) { c.Backoff = 2 * time.Hour },
			"exceed BackoffMax, which is 0s":     func(c *leat.QueueConfig) { c.BackoffMax = 0 },
		} {
			require.ErrorContains(x, x.l.AlterQueue(x.ctx, "q", alter), want)
		}

		x.produce(jobRecord("poison"))
		for range 2 {
			x.take(x.worker("q", "t"), "poison")
			x.crash()
		}
		w := x.worker("q", "t")
		require.Contains(x, x.take(w, "poison")[0].LastError, "in 2 attempts: the job may be crashing")

		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		_, err := w.Take(x.ctx, 1)
		require.ErrorContains(x, err, "start a new worker")
	})
}

func TestQueueWithoutDeadLettersParksJobsOfTooLargeTime(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.DeadLetterTopic = "" }, func(x *queueTest) {
		for _, v := range []string{"9223372036854775808", "-9223372036854775809", "soon"} {
			x.produce(jobRecord(v, leat.Header{Key: queue.NotBeforeHeader, Value: []byte(v)}))
		}
		x.take(x.worker("q", "t"), "-9223372036854775809", "soon")
		require.Equal(x, leat.QueueCounts{InFlight: 2, Delayed: 1}, x.counts())
	})
}

func TestTimesBeyondUnixMillisDoNotWrap(t *testing.T) {
	const maxMillis, minMillis = "9223372036854775807", "-9223372036854775808"
	for _, tt := range []struct {
		at                   time.Time
		notBefore, expiresAt string
	}{
		{time.Unix(1, 1), "1001", "1000"},
		{time.Unix(-1, 1), "-999", "-1000"},
		{time.UnixMilli(math.MaxInt64).Add(1), maxMillis, maxMillis},
		{time.Unix(1<<62, 0), maxMillis, maxMillis},
		{time.Unix(math.MaxInt64, 0), maxMillis, maxMillis},
		{time.Unix(math.MaxInt64-62135596800, 999_999_999), maxMillis, maxMillis}, // the last time.Time
		{time.Unix(-1<<62, 0), minMillis, minMillis},
	} {
		require.Equal(t, tt.notBefore, string(leat.NotBefore(tt.at).Value), tt.at)
		require.Equal(t, tt.expiresAt, string(leat.ExpiresAt(tt.at).Value), tt.at)
	}
}

func TestLongestDelaysDoNotEndAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, never := fixture.New(t), time.Unix(1<<62, 0)
		topic, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) error {
			return tx.Produce(leat.Record{Topic: "t"}, leat.Record{Topic: "t", Headers: []leat.Header{leat.NotBefore(never)}})
		}))
		p, err := topic.Partition(0)
		require.NoError(t, err)
		offset, _, err := p.OffsetForTime(t.Context(), never)
		require.NoError(t, err)
		require.EqualValues(t, 2, offset)

		for name, serve := range map[string]func(ctx context.Context, call func() error) error{
			"Work": func(ctx context.Context, call func() error) error {
				return log.Work(ctx, "q", []string{"t"}, func(context.Context, *leat.Job) error { return call() }, leat.WithWorkers(1))
			},
			"Process": func(ctx context.Context, call func() error) error {
				return log.Process(ctx, "g", []string{"t"}, func(*leat.Tx, leat.Record) error { return call() }, leat.WithRetry(leat.RetryConfig{}))
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			calls := 0
			err := serve(ctx, func() error {
				if calls++; calls > 1 {
					cancel()
				}
				return leat.Snooze(math.MaxInt64)
			})
			cancel()
			require.Equal(t, []any{1, true}, []any{calls, errors.Is(err, context.DeadlineExceeded)}, "%s: %v", name, err)
		}
	})
}

func TestDeadLetterTopicAcceptsPropertyOfKIP1191(t *testing.T) {
	const name = "errors.deadletterqueue.group.enable"
	addr, dial := leattest.ServeKafkaInMemory(t, leattest.New(t))
	client, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.Dialer(dial))
	require.NoError(t, err)
	defer client.Close()
	adm := kadm.NewClient(client)
	_, err = adm.CreateTopic(t.Context(), 1, 1, map[string]*string{name: new("yes")}, "dlq.q")
	require.ErrorContains(t, err, "INVALID_CONFIG")
	_, err = adm.CreateTopic(t.Context(), 1, 1, map[string]*string{name: new("true")}, "dlq.q")
	require.NoError(t, err)
	described, err := adm.DescribeTopicConfigs(t.Context(), "dlq.q")
	require.NoError(t, err)
	values := make(map[string]string)
	for _, c := range described[0].Configs {
		values[c.Key] = c.MaybeValue()
	}
	require.Equal(t, "true", values[name])
}

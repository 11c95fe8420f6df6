package leat

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/queue"
)

func TestQueueParksJobsForever(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"), jobRecord("b"), jobRecord("c"))
		w := x.worker("q", "t")
		jobs := x.take(w, "a", "b", "c")
		for i, outcome := range []error{Snooze(Forever), RetryAfter(Forever, nil), Snooze(-time.Second)} {
			require.NoError(x, w.Finish(x.ctx, outcome, jobs[i]))
		}
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "c")...))
		x.takeNothing(w, time.Second)
		require.Equal(x, QueueCounts{Delayed: 2}, x.counts())
		require.NoError(x, x.partition("t").DeleteRecords(x.ctx, 2))
		require.Equal(x, QueueCounts{}, x.counts())
	})
}

func TestQueueMalformedNotBefore(t *testing.T) {
	inQueueTest(t, func(c *QueueConfig) { c.OrderByKey = true }, func(x *queueTest) {
		values := []string{"1798352831121.0", "2027-01-01T00:00:00Z", "9223372036854775808", "", "-9223372036854775808"}
		for _, v := range values {
			x.produce(Record{Topic: "t", Key: []byte("k"), Value: []byte(v), Headers: []Header{{Key: queue.NotBeforeHeader, Value: []byte(v)}}})
		}
		x.take(x.worker("q", "t"), values[4])
		require.Equal(x, QueueCounts{InFlight: 1}, x.counts())

		for _, letter := range x.take(x.worker("audit", "dlq.q"), values[:4]...) {
			require.Contains(x, string(letter.Headers[len(letter.Headers)-1].Value), "leat-not-before must be Unix milliseconds")
		}
	})
}

func TestDefaultDeadLetterTopicsDiffer(t *testing.T) {
	long, seen := strings.Repeat("x", topicNameBytesMax), make(map[string]bool)
	for _, group := range []string{"a_b", "a/b", "a:b", long + "1", long + "2"} {
		name := defaultDeadLetterTopic(group)
		require.Regexp(t, `^dlq\.[\w-]{1,245}$`, name)
		require.False(t, seen[name], name)
		seen[name] = true
	}
	require.True(t, seen["dlq.a_b"])
}

func TestQueueErrorsNameTheirCause(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		for want, alter := range map[string]func(*QueueConfig){
			"QueueConfig.MaxAttempts":            func(c *QueueConfig) { c.MaxAttempts = 1 },
			"QueueConfig.LockDuration":           func(c *QueueConfig) { c.LockDuration = 0 },
			"exceed BackoffMax, which is 1h0m0s": func(c *QueueConfig) { c.Backoff = 2 * time.Hour },
			"exceed BackoffMax, which is 0s":     func(c *QueueConfig) { c.BackoffMax = 0 },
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
	inQueueTest(t, func(c *QueueConfig) { c.DeadLetterTopic = "" }, func(x *queueTest) {
		for _, v := range []string{"9223372036854775808", "-9223372036854775809", "soon"} {
			x.produce(jobRecord(v, Header{Key: queue.NotBeforeHeader, Value: []byte(v)}))
		}
		x.take(x.worker("q", "t"), "-9223372036854775809", "soon")
		require.Equal(x, QueueCounts{InFlight: 2, Delayed: 1}, x.counts())
	})
}

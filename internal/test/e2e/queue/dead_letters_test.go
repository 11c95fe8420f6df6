package queue

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestQueueDeadLettersAndRedrive(t *testing.T) {
	onBothEngines(t, func(c *leat.QueueConfig) { c.MaxAttempts = 2 }, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "dlq.q", leat.TopicConfig{MaxMessageBytes: 1000})
		large := strings.Repeat("x", 2000)
		x.produce(jobRecord("a", leat.Header{Key: "own", Value: []byte("1")}), jobRecord(large))
		other := x.worker("other", "t")
		require.NoError(x, other.Finish(x.ctx, nil, x.take(other, "a", large)...))
		w := x.worker("q", "t")
		jobs := x.take(w, "a", large)
		require.NoError(x, w.Finish(x.ctx, errors.New("first"), jobs[0]))
		require.NoError(x, w.Finish(x.ctx, errors.New("second"), x.take(w, "a")...))
		require.NoError(x, w.Finish(x.ctx, fmt.Errorf("wrapped: %w", leat.Reject(nil)), jobs[1]))
		require.Equal(x, leat.QueueCounts{}, x.counts())

		letters := x.take(x.worker("reader", "dlq.q"), "a", "")
		headers := make(map[string]string)
		for _, h := range letters[0].Headers {
			headers[strings.TrimPrefix(h.Key, "__dlq.errors.")] = string(h.Value)
		}
		require.Equal(x, map[string]string{"own": "1", queue.DeadCopyHeader: "", "topic": "t", "partition": "0", "offset": "0",
			"group": "q", "delivery.count": "2", "message": "second"}, headers)

		_, err := x.l.CancelJob(x.ctx, "q", leat.JobID{Topic: "t", Offset: jobs[1].Offset, Dead: true})
		require.NoError(x, err)
		for round := range 2 { // a redriven job can die and be redriven again
			for _, want := range []int{1, 0} {
				sent, err := x.l.Redrive(x.ctx, "q")
				require.NoError(x, err)
				require.Equal(x, want, sent, "round %d", round)
			}
			j := x.take(w, "a")[0]
			require.Equal(x, []any{1, []leat.Header{{Key: "own", Value: []byte("1")}}}, []any{j.Attempt, j.Headers})
			require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), j))
			x.settle()
		}
		x.takeNothing(other, time.Second)
		require.EqualValues(x, 4, x.end("dlq.q"))
	})
}

// A consumer may copy the headers of a redriven job to the job of the next stage.
func TestQueueIgnoresRedriveHeaderOfOtherTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		only := func(value string) leat.Record {
			return jobRecord(value, leat.Header{Key: queue.OnlyGroupHeader, Value: []byte(value)})
		}
		x.produce(only("t/other"), only("earlier/other"), only("t/q"))
		x.take(x.worker("q", "t"), "earlier/other", "t/q")
	})
}

func TestQueueWithoutDeadLetterTopic(t *testing.T) {
	onBothEnginesInSoak(t, func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.later" }, func(x *queueTest) {
		x.produce(jobRecord("a"), jobRecord("b"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...))
		b := x.take(w, "b")
		require.Equal(x, leat.QueueCounts{InFlight: 1, Dead: 1}, x.counts())
		fixture.CreateTopic(x, x.l, "dlq.later", leat.TopicConfig{})
		time.Sleep(time.Minute)
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.DeadLetterTopic = "" }))
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), b...))
		require.Equal(x, leat.QueueCounts{}, x.counts())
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
		x.awaitDialedLocks()
		synctest.Wait() // the last loss is found without a use of the queue
		x.take(x.worker("reader", "dlq.q"), "poison")
		require.EqualValues(x, 1, x.end("dlq.q"))
	})
}

func TestQueueLargeDeadLetters(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		limit := func(bytes int) {
			require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *leat.TopicConfig) { c.MaxMessageBytes = bytes }))
		}
		limit(2 << 20)
		large := strings.Repeat("x", 1100<<10) // above the default limit, and a round's
		x.produce(jobRecord(large), jobRecord("small"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, large, "small")...))
		require.Equal(x, leat.QueueCounts{}, x.counts())

		limit(1 << 20) // it limits only what is appended
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, 2, sent)
		x.take(w, large, "small")
	})
}

func TestQueueDeadLettersHarmNoTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "table", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
		x.produce(leat.Record{Topic: "table", Key: []byte("k"), Value: []byte("row")})
		for _, topic := range []string{"table", "dlq.q"} {
			w := x.worker("q", topic)
			require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, "row")...))
			require.Equal(x, leat.QueueCounts{}, x.counts())
		}
		x.produce(leat.Record{Topic: "table", Key: []byte("k"), Value: []byte("newer")})
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, []any{1, leat.Offset(2), leat.Offset(1)}, []any{sent, x.end("table"), x.end("dlq.q")})
	})
}

// The jobs of a queue that reads a dead letter topic have the headers of dead letters.
func TestRedriveKeepsHeadersOfJob(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a", leat.Header{Key: "own"}, leat.Header{Key: "__dlq.errors.original.own", Value: []byte("1")}))
		topic := "t"
		for _, group := range []string{"q", "alerts", "audit"} {
			w := x.worker(group, topic)
			failed := x.take(w, "a")[0]
			require.NoError(x, w.Finish(x.ctx, leat.Reject(errors.New(group)), failed))
			x.settle()
			_, err := x.l.Redrive(x.ctx, group)
			require.NoError(x, err)
			require.Equal(x, failed.Headers, x.take(w, "a")[0].Headers, group)
			topic = "dlq." + group
		}
		var messages []string
		for _, h := range x.take(x.worker("reader", topic), "a")[0].Headers {
			if h.Key == leat.DeadLetterErrorHeader {
				messages = append(messages, string(h.Value))
			}
		}
		require.Equal(x, []string{"audit"}, messages)
	})
}

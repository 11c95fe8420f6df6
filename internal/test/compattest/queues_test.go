package compattest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// The queue of the directory "queues". Its records are named after their states.
const (
	queueName   = "mailer"
	queueTopic  = "mails"
	deadLetters = "dlq.late" // does not exist, so that the dead record waits
	queueDelay  = time.Hour
)

// fillQueue leaves a record in each state of a queue, which raises the directory's format to 5.
func fillQueue(t testing.TB, l *leat.Log) {
	t.Helper()
	ctx := t.Context()
	_, err := l.CreateTopic(ctx, queueTopic, leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	require.NoError(t, l.AlterQueue(ctx, queueName, func(c *leat.QueueConfig) { c.OrderByKey, c.DeadLetterTopic = true, deadLetters }))
	produce := func(key, value string, headers ...leat.Header) {
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			return tx.Produce(leat.Record{Topic: queueTopic, Key: []byte(key), Value: []byte(value), Headers: headers})
		}))
	}
	w, err := l.NewWorker(ctx, queueName, []string{queueTopic})
	require.NoError(t, err)
	take := func(value string) *leat.Job {
		produce(value, value)
		jobs, err := w.Take(ctx, 1)
		require.NoError(t, err)
		require.Equal(t, value, string(jobs[0].Value))
		return jobs[0]
	}
	produce("delayed", "delayed", leat.NotBefore(time.Now().Add(queueDelay)))
	require.NoError(t, w.Finish(ctx, nil, take("accepted")))
	committed := take("committed")
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Ack(committed) }))
	require.NoError(t, w.Finish(ctx, leat.Reject(errors.New("no such address")), take("dead")))
	require.NoError(t, w.Finish(ctx, leat.RetryAfter(queueDelay, errors.New("mailbox full")), take("failed")))
	produce("failed", "blocked")
	take("running")
	produce("unread", "unread")
}

// checkQueue works through the queue of fillQueue. It must run in a bubble.
func checkQueue(t *testing.T, l *leat.Log) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*queueDelay)
	defer cancel()
	_, err := l.CreateTopic(ctx, deadLetters, leat.TopicConfig{})
	require.NoError(t, err)
	var got []string
	start := time.Now()
	err = l.Work(ctx, queueName, []string{queueTopic}, func(_ context.Context, j *leat.Job) error {
		reason, _, _ := strings.Cut(j.LastError, ",")
		got = append(got, fmt.Sprintf("%s: attempt %d after %v, %q", j.Value, j.Attempt, time.Since(start).Round(queueDelay), reason))
		return nil
	}, leat.WithWorkers(1))
	require.Equal(t, context.DeadlineExceeded, err)
	got = slices.DeleteFunc(got, func(s string) bool { return strings.HasPrefix(s, "0s") }) // from writeMore
	require.ElementsMatch(t, []string{
		`running: attempt 2 after 0s, "acquisition lock expired"`,
		`unread: attempt 1 after 0s, ""`,
		`delayed: attempt 1 after 1h0m0s, ""`,
		`failed: attempt 2 after 1h0m0s, "mailbox full"`,
		`blocked: attempt 1 after 1h0m0s, ""`,
	}, got)
	_, _, letters := readPartition(t.Context(), t, l, deadLetters, 0)
	require.Len(t, letters, 1)
	require.Equal(t, text([]byte("dead")), letters[0].Value)
}

// TestQueueDirectory checks the directory that this build would write for a release.
func TestQueueDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := dirInfo{Written: time.Now()}
		left, want := writeDirectory(t, a, fillQueue)
		l := openAll(t, left, a)[0]
		compare(t, want, contentsOf(t, l))
		writeMore(t, l)
		checkQueue(t, l)
	})
}

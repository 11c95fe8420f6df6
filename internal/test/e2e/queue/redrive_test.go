package queue

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

var (
	compactedTopic = leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1, DeleteRetention: time.Second}
	tableTopic     = leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true}
)

func keyed(key, value string) leat.Record {
	r := leat.Record{Topic: "keyed", Key: []byte(key), Headers: []leat.Header{{Key: "own", Value: []byte(value)}}}
	if value != "" {
		r.Value = []byte(value)
	}
	return r
}

// kill makes dead letters of records of the topic "keyed".
func (x *queueTest) kill(records ...leat.Record) (ids []leat.JobID) {
	x.Helper()
	w := x.worker("q", "keyed")
	for _, r := range records {
		x.produce(r)
		j := x.take(w, string(r.Value))[0]
		ids = append(ids, leat.JobID{Topic: j.Topic, Partition: j.Partition, Offset: j.Offset, Dead: true})
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), j))
	}
	require.NoError(x, w.Close())
	x.settle()
	return ids
}

// lastOf returns the last record of a key in the topic "keyed", or the zero Record.
func (x *queueTest) lastOf(key string) (last leat.Record) {
	x.Helper()
	c, err := x.l.NewConsumer(leat.Assign("keyed"))
	require.NoError(x, err)
	for r, err := range c.RecordsToEnd(x.ctx) {
		require.NoError(x, err)
		if string(r.Key) == key {
			last = r
		}
	}
	require.NoError(x, c.Close())
	return last
}

func (x *queueTest) deadLetters() int64 {
	x.Helper()
	x.settle()
	info, err := x.l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	return info.DeadLetters
}

// A dead letter is either sent to its queue alone, or stays and is reported.
func TestRedriveSendsOrKeepsEachLetter(t *testing.T) {
	write := func(key, value string) func(*queueTest) { return func(x *queueTest) { x.produce(keyed(key, value)) } }
	compact := func(x *queueTest) {
		x.produce(keyed("k", "new"))
		time.Sleep(2 * time.Second)
		x.produce(keyed("other", "new"))
		topic, err := x.l.Topic(x.ctx, "keyed")
		require.NoError(x, err)
		_, err = topic.Compact(x.ctx)
		require.NoError(x, err)
	}
	expire := func(x *queueTest) {
		topic, err := x.l.Topic(x.ctx, "keyed")
		require.NoError(x, err)
		time.Sleep(2 * time.Second)
		_, err = topic.ApplyRetention(x.ctx)
		require.NoError(x, err)
		require.Zero(x, x.lastOf("k"))
	}
	trim := func(x *queueTest) {
		require.NoError(x, x.partition("keyed").DeleteRecords(x.ctx, 1))
	}
	recreate := func(x *queueTest) {
		require.NoError(x, x.l.DeleteTopic(x.ctx, "keyed"))
		fixture.CreateTopic(x, x.l, "keyed", leat.TopicConfig{})
		x.produce(keyed("k", "unrelated"))
	}
	cases := []struct {
		name   string
		topic  leat.TopicConfig
		noCopy bool
		value  string           // of the job; "" is a tombstone
		then   func(*queueTest) // after the job has died
		others []string         // the jobs that then adds
		stays  bool
		moved  bool // the job gets another offset
	}{
		{name: "topic/expired record", topic: leat.TopicConfig{Retention: time.Second}, value: "old", then: expire},
		{name: "topic/deleted record", value: "old", then: trim, moved: true},
		{name: "topic/recreated", value: "old", then: recreate, others: []string{"unrelated"}, moved: true},
		{name: "topic/no copy", noCopy: true, value: "old"},
		{name: "topic/no copy, deleted record", noCopy: true, value: "old", then: trim, stays: true},
		{name: "topic/no copy, recreated", noCopy: true, value: "old", then: recreate, others: []string{"unrelated"}, stays: true},
		{name: "compacted/removed record", topic: compactedTopic, value: "old", then: compact, others: []string{"new", "new"}},
		{name: "compacted/no copy, removed record", topic: compactedTopic, noCopy: true, value: "old", then: compact, others: []string{"new", "new"}, stays: true},
		{name: "table/newer value", topic: tableTopic, value: "old", then: write("k", "new"), others: []string{"new"}},
		{name: "table/tombstone, newer value", topic: tableTopic, then: write("k", "new"), others: []string{"new"}},
	}
	calls := map[string]func(*queueTest, leat.JobID) error{
		"Redrive": func(x *queueTest, _ leat.JobID) error {
			_, err := x.l.Redrive(x.ctx, "q")
			return err
		},
		"RunJob": func(x *queueTest, id leat.JobID) error {
			_, err := x.l.RunJob(x.ctx, "q", id)
			return err
		},
		"RunJobs": func(x *queueTest, _ leat.JobID) error {
			_, err := x.l.RunJobs(x.ctx, "q", leat.JobSelection{State: leat.JobDead})
			return err
		},
	}
	for _, c := range cases {
		for name, call := range calls {
			run := onBothEnginesInSoak
			if c.noCopy && c.topic.CleanupPolicy == leat.Compact { // a cluster compacts later
				run = inQueueTest
			} else if name == "Redrive" {
				run = onBothEngines
			}
			t.Run(c.name+"/"+name, func(t *testing.T) {
				run(t, func(q *leat.QueueConfig) { q.DeadLetterCopy = !c.noCopy }, func(x *queueTest) {
					fixture.CreateTopic(x, x.l, "keyed", c.topic)
					job := keyed("k", c.value)
					id := x.kill(job)[0]
					if c.then != nil {
						c.then(x)
					}
					before := x.lastOf("k")
					err := call(x, id)
					require.Equal(x, before, x.lastOf("k"), "other readers see no new record")
					w := x.worker("q", "keyed")
					if c.stays {
						require.ErrorIs(x, err, leat.ErrJobState)
						require.ErrorContains(x, err, "dead letter of keyed:0:0 was not redriven: it has no copy of its record")
						require.EqualValues(x, 1, x.deadLetters())
						_, err = x.l.CancelJob(x.ctx, "q", id)
						require.NoError(x, err)
					} else {
						require.NoError(x, err)
						j := x.take(w, c.value)[0]
						require.Equal(x, []any{job.Key, job.Value, job.Headers, 1}, []any{j.Key, j.Value, j.Headers, j.Attempt})
						require.Equal(x, c.moved, j.Offset != id.Offset)
						require.NoError(x, w.Finish(x.ctx, nil, j))
					}
					require.NoError(x, w.Finish(x.ctx, nil, x.take(w, c.others...)...))
					require.Zero(x, x.deadLetters())
					require.Zero(x, x.counts())
				})
			})
		}
	}
}

// Redriven jobs keep the order of their key, also across a crash, and later jobs do not overtake them.
func TestRedriveKeepsTheOrderOfAKey(t *testing.T) {
	onBothEngines(t, func(c *leat.QueueConfig) { c.OrderByKey = true }, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "keyed", leat.TopicConfig{})
		x.kill(keyed("k", "1"), keyed("k", "2"))
		sent, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, 2, sent)
		x.produce(keyed("k", "3"))
		x.crash()
		w := x.worker("q", "keyed")
		for _, value := range []string{"1", "2", "3"} {
			jobs := x.take(w, value)
			x.takeNothing(w, time.Second)
			require.NoError(x, w.Finish(x.ctx, nil, jobs...))
		}
	})
}

// Concurrent calls send each job once, in several transactions and locks.
func TestConcurrentRedrivesOfManyJobs(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		const n = 300
		var records []leat.Record
		var values []string
		for i := range n {
			records, values = append(records, jobRecord(strconv.Itoa(i))), append(values, strconv.Itoa(i))
		}
		x.produce(records...)
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, values...)...))
		require.NoError(x, w.Close())
		require.EqualValues(x, n, x.deadLetters())
		var sent atomic.Int64
		var calls sync.WaitGroup
		for range 3 {
			calls.Go(func() {
				n, err := x.l.Redrive(x.ctx, "q")
				assert.NoError(x, err)
				sent.Add(int64(n))
			})
		}
		calls.Wait()
		require.EqualValues(x, n, sent.Load())
		require.Equal(x, leat.QueueCounts{Ready: n}, x.counts())
	})
}

func TestRedriveOnFullDiskLosesNoJob(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk := x.onFaultDisk(leat.Hooks{})
		fixture.CreateTopic(x, x.l, "keyed", leat.TopicConfig{})
		const n = 5
		for range n {
			x.kill(leat.Record{Topic: "keyed", Value: []byte(strings.Repeat("x", 900<<10))})
		}
		disk.Occupy()
		time.Sleep(2 * time.Second)
		first, err := x.l.Redrive(x.ctx, "q")
		if first < n { // the store may have freed space meanwhile
			require.ErrorIs(x, err, leat.ErrDiskFull)
		}
		disk.Vacate()
		require.EqualValues(x, n-first, x.deadLetters())
		time.Sleep(time.Minute) // the failed call could not end its lock
		rest, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		require.Equal(x, n, first+rest)
		require.Equal(x, leat.QueueCounts{Ready: n}, x.counts())
	})
}

// A job with another offset can be selected, even in a topic without records.
func TestCancelJobsFindsJobRedrivenToRecreatedTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "keyed", leat.TopicConfig{})
		x.kill(keyed("k", "old"))
		require.NoError(x, x.l.DeleteTopic(x.ctx, "keyed"))
		fixture.CreateTopic(x, x.l, "keyed", leat.TopicConfig{})
		_, err := x.l.Redrive(x.ctx, "q")
		require.NoError(x, err)
		totals, err := x.l.CancelJobs(x.ctx, "q", leat.JobSelection{Key: []byte("k")})
		require.NoError(x, err)
		require.Equal(x, map[leat.JobState]int64{leat.JobReady: 1}, totals.ByState)
		require.Zero(x, x.counts())
	})
}

func TestNewDeadLetterTopicIgnoresDefaultsThatDelete(t *testing.T) {
	open := func(x *queueTest) {
		x.change = func(c *leat.Config) {
			c.AutoCreateTopics = true
			c.TopicDefaults = leat.TopicConfig{Retention: time.Hour, RetentionBytes: 1 << 20, CleanupPolicy: leat.Compact}
		}
		x.open()
	}
	runQueueTest(t, open, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "keyed", leat.TopicConfig{})
		x.kill(keyed("k", "v"))
		for group, topic := range map[string]string{"p": "", "other": "dlq.automatic"} {
			ctx, cancel := context.WithTimeout(x.ctx, time.Minute)
			err := x.l.Process(ctx, group, []string{"keyed"}, func(*leat.Tx, leat.Record) error { return errors.New("failed") }, leat.WithDeadLetters(topic))
			cancel()
			require.ErrorIs(x, err, context.DeadlineExceeded)
		}
		fixture.CreateTopic(x, x.l, "dlq.created", leat.TopicConfig{})
		fixture.CreateTopic(x, x.l, "dlq.chosen", leat.TopicConfig{Retention: time.Minute})
		for name, retention := range map[string]time.Duration{"dlq.q": leat.Forever, "dlq.p": leat.Forever, "dlq.automatic": leat.Forever,
			"dlq.created": leat.Forever, "dlq.chosen": time.Minute} {
			topic, err := x.l.Topic(x.ctx, name)
			require.NoError(x, err)
			c := topic.Config()
			require.Equal(x, []any{retention, int64(leat.Unlimited), leat.Delete}, []any{c.Retention, c.RetentionBytes, c.CleanupPolicy}, name)
		}
	})
}

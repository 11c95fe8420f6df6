package queue

import (
	"strconv"
	"sync"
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

// A dead letter is either sent, or stays and is reported. No key changes its value unless the caller asks for that.
func TestRedriveSendsOrKeepsEachLetter(t *testing.T) {
	write := func(key, value string) func(*queueTest) { return func(x *queueTest) { x.produce(keyed(key, value)) } }
	deleteAndCompact := func(x *queueTest) {
		x.produce(keyed("k", ""), keyed("other", "1"))
		for range 2 { // the first pass leaves the tombstone
			time.Sleep(2 * time.Second)
			x.produce(keyed("other", "2"))
			topic, err := x.l.Topic(x.ctx, "keyed")
			require.NoError(x, err)
			_, err = topic.Compact(x.ctx)
			require.NoError(x, err)
		}
		if x.cluster == nil { // a cluster keeps tombstones for longer
			require.Zero(x, x.lastOf("k"))
		}
	}
	trim := func(x *queueTest) {
		require.NoError(x, x.partition("keyed").DeleteRecords(x.ctx, 1))
	}
	recreate := func(x *queueTest) {
		require.NoError(x, x.l.DeleteTopic(x.ctx, "keyed"))
		fixture.CreateTopic(x, x.l, "keyed", leat.TopicConfig{})
		x.produce(keyed("k", "unrelated"))
	}
	const outdated, missing = "its key has since been changed or deleted", "it has no copy of its record"
	cases := []struct {
		name   string
		topic  leat.TopicConfig
		noCopy bool
		value  string           // of the job; "" is a tombstone
		then   func(*queueTest) // after the job has died
		stays  string           // the reason, or "" if the job is sent
	}{
		{name: "topic/newer value", value: "old", then: write("k", "new")},
		{name: "topic/removed record", value: "old", then: trim},
		{name: "topic/no copy", noCopy: true, value: "old"},
		{name: "topic/no copy, removed record", noCopy: true, value: "old", then: trim, stays: missing},
		{name: "topic/no copy, recreated topic", noCopy: true, value: "old", then: recreate, stays: missing},
		{name: "compacted/other key", topic: compactedTopic, value: "old", then: write("other", "new")},
		{name: "compacted/same value", topic: compactedTopic, value: "old", then: write("k", "old")},
		{name: "compacted/tombstone", topic: compactedTopic},
		{name: "compacted/no copy", topic: compactedTopic, noCopy: true, value: "old"},
		{name: "compacted/newer value", topic: compactedTopic, value: "old", then: write("k", "new"), stays: outdated},
		{name: "compacted/deleted key", topic: compactedTopic, value: "old", then: write("k", ""), stays: outdated},
		{name: "compacted/forgotten key", topic: compactedTopic, value: "old", then: deleteAndCompact, stays: outdated},
		{name: "compacted/tombstone, newer value", topic: compactedTopic, then: write("k", "new"), stays: outdated},
		{name: "compacted/no copy, newer value", topic: compactedTopic, noCopy: true, value: "old", then: write("k", "new"), stays: outdated},
		{name: "table/other key", topic: tableTopic, value: "old", then: write("other", "new")},
		{name: "table/tombstone", topic: tableTopic},
		{name: "table/no copy", topic: tableTopic, noCopy: true, value: "old"},
		{name: "table/newer value", topic: tableTopic, value: "old", then: write("k", "new"), stays: outdated},
		{name: "table/deleted row", topic: tableTopic, value: "old", then: write("k", ""), stays: outdated},
		{name: "table/tombstone, newer value", topic: tableTopic, then: write("k", "new"), stays: outdated},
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
			if name == "Redrive" {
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
					if c.stays != "" {
						require.ErrorIs(x, err, leat.ErrJobState)
						require.ErrorContains(x, err, "dead letter of keyed:0:0 was not redriven: "+c.stays)
						require.Equal(x, before, x.lastOf("k"))
						require.EqualValues(x, 1, x.deadLetters())
						_, err = x.l.RunJobs(x.ctx, "q", leat.JobSelection{State: leat.JobDead, Overwrite: true})
					}
					if c.stays == missing {
						require.ErrorContains(x, err, missing)
						_, err = x.l.CancelJob(x.ctx, "q", id)
						require.NoError(x, err)
						require.Equal(x, before, x.lastOf("k"))
					} else {
						require.NoError(x, err)
						sent := x.lastOf("k")
						require.Greater(x, sent.Offset, before.Offset)
						require.Equal(x, []any{job.Value, job.Headers[0].Key, "leat-only-group"}, []any{sent.Value, sent.Headers[0].Key, sent.Headers[1].Key})
					}
					require.Zero(x, x.deadLetters())
				})
			})
		}
	}
}

func TestRedriveSendsTheOthersOfABatch(t *testing.T) {
	for name, topic := range map[string]leat.TopicConfig{"compacted": compactedTopic, "table": tableTopic} {
		t.Run(name, func(t *testing.T) {
			inQueueTest(t, nil, func(x *queueTest) {
				fixture.CreateTopic(x, x.l, "keyed", topic)
				x.kill(keyed("a", "1"), keyed("b", "1"), keyed("a", "2"), keyed("c", "1"), keyed("d", "1"))
				x.produce(keyed("c", "2"))
				for _, want := range []int{3, 0} {
					sent, err := x.l.Redrive(x.ctx, "q")
					require.ErrorIs(x, err, leat.ErrJobState)
					require.ErrorContains(x, err, "2 dead letters stay")
					require.Equal(x, want, sent)
				}
				require.EqualValues(x, 2, x.deadLetters())
				x.take(x.worker("q", "keyed"), "2", "1", "2", "1")
			})
		})
	}
}

// Each key gets a newer value at another moment of the redrive.
func TestRedriveOverwritesNoConcurrentWrite(t *testing.T) {
	for name, topic := range map[string]leat.TopicConfig{"compacted": compactedTopic, "table": tableTopic} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, nil, func(x *queueTest) {
				fixture.CreateTopic(x, x.l, "keyed", topic)
				const keys = 30
				var jobs []leat.Record
				for i := range keys {
					jobs = append(jobs, keyed(strconv.Itoa(i), "old"))
				}
				x.kill(jobs...)
				p, err := x.l.NewProducer()
				require.NoError(x, err)
				var writer sync.WaitGroup
				writer.Go(func() {
					for i := range keys {
						_, err := p.ProduceSync(x.ctx, keyed(strconv.Itoa(i), "new"))
						assert.NoError(x, err)
					}
				})
				_, err = x.l.Redrive(x.ctx, "q")
				writer.Wait()
				if err != nil {
					require.ErrorIs(x, err, leat.ErrJobState)
				}
				for i := range keys {
					require.Equal(x, "new", string(x.lastOf(strconv.Itoa(i)).Value), "key %d", i)
				}
			})
		})
	}
}

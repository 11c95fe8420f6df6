package leat

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/share"
)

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

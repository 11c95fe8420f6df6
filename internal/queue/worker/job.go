package worker

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/tx/update"
)

// Job is a worker's hold on one delivery of a record.
type Job struct {
	// Handle is the program's view of the job, which has the record; see Options.SetHandles.
	Handle any

	source  *source
	offset  base.Offset
	attempt int
	lock    int64
	// commits counts the commits in flight that acknowledge the job. The leader rejects renewals once it has stored
	// one, which is before the worker learns of it.
	commits atomic.Int32

	// Guarded by Worker.mu.
	done     bool
	slot     int       // index in Worker.running, plus 1; 0 until it is taken
	since    time.Time // when it was acquired, and then when it was taken
	renewing bool      // a renewal waits to be sent
	// expires is the earliest time at which its lock may end, if Worker.lease is set.
	expires  time.Time
	timedOut bool
	suspect  *suspect // nil unless it holds the Log's suspectGate

	// The state of its call by Work, guarded by Worker.mu.
	ctx        *callContext
	cause      error // why its context was canceled, or nil
	canceledAt time.Time
	overdue    bool
	diskFull   bool // the call failed because the disk was full
}

var _ update.Job = (*Job)(nil)

func (j *Job) id() jobID { return jobID{j.source, j.offset} }

func (j *Job) ack(t queue.AckType) queue.Ack {
	return queue.Ack{First: j.offset, Last: j.offset, Lock: j.lock, Type: t}
}

func lockLost(j *Job) error {
	return fmt.Errorf("%w: topic %q partition %d offset %d", update.ErrLockLost, j.source.partition.Topic.Name, j.source.partition.Number, j.offset)
}

// CheckHeld implements update.Job. j is nil for an invalid handle.
func (j *Job) CheckHeld(r *update.Runner) error {
	if j == nil || j.source.w.set.o.Updates != r {
		return &engine.ConfigError{Property: "jobs", Rule: "must come from a worker of the same Log as the transaction"}
	}
	if !j.source.w.holds(j) {
		return lockLost(j)
	}
	return nil
}

// AppendAck implements update.Job.
func (j *Job) AppendAck(all []engine.Acks) []engine.Acks {
	j.commits.Add(1)
	s := j.source
	i := slices.IndexFunc(all, func(a engine.Acks) bool { return a.In == s.partition.At && a.Member == s.w.member })
	if i < 0 {
		i, all = len(all), append(all, engine.Acks{In: s.partition.At, Group: s.w.group, Member: s.w.member})
	}
	all[i].List = append(all[i].List, j.ack(queue.Accept))
	return all
}

// Settled implements update.Job.
func (j *Job) Settled(stored bool) {
	w := j.source.w
	w.mu.Lock()
	defer w.mu.Unlock()
	j.commits.Add(-1)
	if stored {
		w.forgetLocked(j)
	}
}

// RecordOf returns the record of a delivery, without the header that addresses it to one queue. The record shares
// the memory of d. If its headers are malformed, RecordOf also returns ErrCorrupt.
func RecordOf(tp base.TopicPartition, d *queue.Delivery) (r engine.Record, err error) {
	r = engine.Record{Topic: tp.Topic, Partition: tp.Partition, Offset: d.Offset, LeaderEpoch: d.LeaderEpoch,
		Timestamp: base.FromUnixMillis(d.Timestamp), Key: d.Key, Value: d.Value}
	if d.NumHeaders > 0 {
		r.Headers, err = d.Headers(make([]recordbatch.RecordHeader, 0, d.NumHeaders))
		if err != nil {
			err = errors.Join(storetype.ErrCorrupt, err)
		}
		r.Headers = slices.DeleteFunc(r.Headers, func(h recordbatch.RecordHeader) bool { return h.Key == queue.OnlyGroupHeader })
	}
	return r, err
}

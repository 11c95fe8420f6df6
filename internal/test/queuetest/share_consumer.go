package queuetest

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
)

// Consume is like Take, with a Kafka share consumer that connects as opts say. It returns after some polls, or
// as soon as an acknowledgement fails.
//
// A broker matches an acknowledgement by member and offset, so a late one would apply to the member's next
// delivery of the job. The consumer therefore does not fetch ahead, and acknowledges at once.
func (w *Workload) Consume(ctx context.Context, opts ...kgo.Opt) error {
	s, cancel := w.newShift(ctx, nil, nil)
	cancel() // a shift may be too short to get an assignment
	var failure atomic.Pointer[error]
	client, err := kgo.NewClient(append(opts, kgo.WithContext(ctx), kgo.ShareGroup(Group), kgo.ConsumeTopics(jobsTopic),
		kgo.ShareMaxRecords(6), kgo.ShareMaxRecordsStrict(), kgo.FetchMaxWait(100*time.Millisecond), kgo.RetryTimeout(callTimeout),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if err := results.Error(); err != nil {
				failure.Store(&err)
			}
		}))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for range 50 {
		var tasks []task
		for r := range client.PollFetches(ctx).RecordsAll() {
			t, ok := s.see(&leat.Job{Record: leat.Record{Offset: leat.Offset(r.Offset), Key: r.Key, Value: r.Value}, Attempt: int(r.DeliveryCount())})
			if !ok {
				return errIgnored
			}
			tasks = append(tasks, t)
			r.Ack(s.decideShared(t))
		}
		flush, cancel := context.WithTimeout(ctx, callTimeout)
		err := client.FlushAcks(flush)
		cancel()
		if err == nil {
			err = ctx.Err()
		}
		if failed := failure.Load(); failed != nil {
			err = *failed
		}
		if err != nil {
			return err
		}
		if len(tasks) > 0 {
			s.record(tasks, nil)
		}
	}
	return nil
}

// decideShared returns the acknowledgement of a task. An outcome that Kafka's protocol lacks becomes a failure.
func (s *shift) decideShared(t task) kgo.AckStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shared++
	switch t.decided = s.nowLocked(); t.outcome {
	case accept:
		return kgo.AckAccept
	case reject:
		return kgo.AckReject
	}
	t.outcome = fail
	return kgo.AckRelease
}

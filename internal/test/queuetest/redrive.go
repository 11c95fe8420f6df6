package queuetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat"
)

// A redriven job has new attempts, which the history cannot express. Redrives therefore have
// their own queue, whose topics keep all records.
const (
	rejectsGroup = "rejecters"
	rejectsTopic = "rejects"
	// acceptedTopic gets a record in the transaction that acknowledges a job of rejectsTopic.
	acceptedTopic = "accepted"
)

// Redrive produces a job for the second queue, rejects most of that queue's jobs for a moment, and redrives its
// dead letters.
func (w *Workload) Redrive(ctx context.Context, l *leat.Log) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	w.mu.Lock()
	w.rejects++
	job := leat.Record{Topic: rejectsTopic, Value: []byte(strconv.Itoa(w.rejects))}
	w.mu.Unlock()
	if err := l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(job) }); err != nil {
		return err
	}
	// The worker runs for a moment after its first job, however slowly it starts.
	moment, stop := context.WithTimeout(ctx, callTimeout/2)
	defer stop()
	stopSoon := sync.OnceFunc(func() { time.AfterFunc(200*time.Millisecond, stop) })
	_ = l.Work(moment, rejectsGroup, []string{rejectsTopic}, func(ctx context.Context, j *leat.Job) error { // always ends with an error
		stopSoon()
		if w.oneIn(4) {
			return l.Update(ctx, func(tx *leat.Tx) error {
				return errors.Join(tx.Produce(leat.Record{Topic: acceptedTopic, Value: j.Value}), tx.Ack(j))
			})
		}
		return finishWith[reject]
	}, leat.WithWorkers(2))
	_, err := l.Redrive(ctx, rejectsGroup)
	return err
}

// checkRedrives redrives the remaining dead letters. Each job must then have been accepted once, or wait once. It returns
// the number of dead letters.
func checkRedrives(ctx context.Context, l *leat.Log) (n int, err error) {
	if _, err := l.Redrive(ctx, rejectsGroup); err != nil {
		return 0, err
	}
	excess := make(map[string]int) // by job
	for topic, delta := range map[string]int{rejectsTopic: -1, acceptedTopic: 1} {
		err := eachRecord(ctx, l, topic, func(_ int, r leat.Record) error {
			excess[string(r.Value)] += delta
			return nil
		})
		if err != nil {
			return 0, err
		}
	}
	for query, more := (leat.JobQuery{}), true; more; more = query.Page != "" {
		var jobs []leat.JobInfo
		jobs, query.Page, err = l.Jobs(ctx, rejectsGroup, query)
		if err != nil {
			return 0, err
		}
		for _, j := range jobs {
			excess[string(j.Value)]++
		}
	}
	maps.DeleteFunc(excess, func(_ string, n int) bool { return n == 0 })
	if len(excess) > 0 {
		return 0, fmt.Errorf("not redriven exactly once; excess copies, by job: %v", excess)
	}
	err = eachRecord(ctx, l, "dlq."+rejectsGroup, func(int, leat.Record) error {
		n++
		return nil
	})
	if errors.Is(err, leat.ErrUnknownTopic) {
		return 0, nil
	}
	return n, err
}

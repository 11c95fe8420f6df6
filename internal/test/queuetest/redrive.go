package queuetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/queue"
)

// A redriven job has a new offset and new attempts, which the history cannot express. Redrives therefore have
// their own queue, whose topics keep all records.
const (
	rejectsGroup = "rejecters"
	rejectsTopic = "rejects"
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
	_ = l.Work(moment, rejectsGroup, []string{rejectsTopic}, func(context.Context, *leat.Job) error { // always ends with an error
		stopSoon()
		if w.oneIn(4) {
			return nil
		}
		return finishWith[reject]
	}, leat.WithWorkers(2))
	_, err := l.Redrive(ctx, rejectsGroup)
	return err
}

// checkRedrives redrives the remaining dead letters. Each job must then have been redriven as often as it has
// died. It returns the number of redriven records.
func checkRedrives(ctx context.Context, l *leat.Log) (n int, err error) {
	if _, err := l.Redrive(ctx, rejectsGroup); err != nil {
		return 0, err
	}
	excess := make(map[int]int) // by job
	err = eachRecord(ctx, l, rejectsTopic, func(id int, r leat.Record) error {
		if slices.ContainsFunc(r.Headers, func(h leat.Header) bool { return h.Key == queue.OnlyGroupHeader }) {
			excess[id]++
			n++
		}
		return nil
	})
	if err != nil {
		return n, err
	}
	err = eachRecord(ctx, l, "dlq."+rejectsGroup, func(id int, _ leat.Record) error {
		excess[id]--
		return nil
	})
	if err != nil && !errors.Is(err, leat.ErrUnknownTopic) {
		return n, err
	}
	maps.DeleteFunc(excess, func(_, n int) bool { return n == 0 })
	if len(excess) > 0 {
		return n, fmt.Errorf("not redriven exactly once; redrives minus dead letters, by job: %v", excess)
	}
	return n, nil
}

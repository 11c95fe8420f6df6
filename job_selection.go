package leat

import (
	"context"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// JobSelection selects the jobs for [Log.CancelJobs] or [Log.RunJobs]. It needs State, Key or both, or else All.
type JobSelection struct {
	// State selects the jobs in one state, instead of in any, which includes [JobDead]. A delayed job is
	// [JobScheduled] even if no worker has read it, although [Log.Jobs] then lists it as ready.
	State JobState
	// Key, unless nil, selects the jobs whose record has this key, or is an event of the stream with this
	// encoded key. A dead letter has its key only with
	// [QueueConfig.DeadLetterCopy].
	Key []byte
	// All selects every job and dead letter.
	All bool
	// Progress, if not nil, is called with the totals so far, at least about once a second while partitions are
	// available, and at the end. It runs on the caller's goroutine, and may use the Log.
	Progress func(JobTotals)
}

// JobTotals counts the work of [Log.CancelJobs] or [Log.RunJobs].
type JobTotals struct {
	// Changed is the number of jobs that were changed. ByState divides it by the state in which they were found.
	Changed int64
	ByState map[JobState]int64
	// Examined grows while the call searches. It may count a job several times.
	Examined int64
}

// CancelJobs is [Log.CancelJob] for all selected jobs of a group's queue, and so discards selected dead letters. It
// blocks until that is durable. It takes time in proportion to the unfinished jobs, and bounded memory.
//
// The call visits one partition after another, and leaves out the jobs that are produced after it has reached theirs.
// It is not atomic: workers continue, and may start a selected job first. To prevent that, set [QueueConfig.Paused].
// With a State, a job that enters or leaves the state meanwhile may be missed. Without one, no selected job remains.
//
// The totals are exact, also with an error and across a leader change. The exception is an error that matches
// [ErrOutcomeUnknown]: up to 4,096 further jobs may then have been changed in each partition that has failed. If a
// partition fails, stays unavailable for 10 seconds or is held up by a transaction for 15, the call continues with the
// others and then returns the error. Once ctx ends or the Log closes, it stops within a second, and its changes stay.
// After any error, repeat the call to change the rest.
//
// CancelJobs also returns [ErrUnknownGroup] or a [*ConfigError].
func (l *Log) CancelJobs(ctx context.Context, group string, s JobSelection) (JobTotals, error) {
	return instanceOf(l).changeJobs(ctx, queueapi.CancelJobs, group, s)
}

// RunJobs is [Log.RunJob] for all selected jobs that are retrying, scheduled or dead. Another State is a [*ConfigError].
// It treats dead letters as [Log.Redrive] does, and has its errors too. A job that is snoozed or dies during the call
// may be run, and counted, again. Otherwise RunJobs is like [Log.CancelJobs].
func (l *Log) RunJobs(ctx context.Context, group string, s JobSelection) (JobTotals, error) {
	return instanceOf(l).changeJobs(ctx, queueapi.RunJobs, group, s)
}

func (in *instance) changeJobs(ctx context.Context, op queueapi.Op, group string, s JobSelection) (totals JobTotals, err error) {
	req := &queueapi.Request{Op: op, Group: group, State: queue.State(s.State), Key: s.Key, All: s.All}
	_, err = queueapi.ChangeAll(req, func(req *queueapi.Request) (queueapi.Response, error) {
		if err := in.beginQueueCall(ctx, group); err != nil { // for each page, so that Close does not wait for all
			return queueapi.Response{}, err
		}
		defer in.end()
		resp, err := in.operator.OperateQueue(ctx, req)
		return resp, public(err)
	}, func(t queueapi.Totals) bool {
		totals = JobTotals{Changed: t.Sum(), ByState: make(map[JobState]int64), Examined: t.Examined}
		for state, n := range t.Changed {
			totals.ByState[JobState(state)] = n
		}
		if s.Progress != nil {
			s.Progress(totals)
		}
		return true
	})
	return totals, err
}

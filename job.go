package leat

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/jobadmin"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// JobID names a job by its record.
type JobID struct {
	Topic     string
	Partition int32
	Offset    Offset
	// Dead, which [Log.Jobs] sets for a dead job, limits an action to that. After a topic is recreated or attached again,
	// a dead letter and another job can have the same offset.
	Dead bool
}

// String returns topic:partition:offset, as the leat command takes it.
func (id JobID) String() string { return queueapi.JobID(id).String() }

// JobState is the state of a job in a queue. [QueueInfo] describes and counts the states.
type JobState string

// The states of a job.
const (
	JobReady     JobState = "ready"
	JobInFlight  JobState = "in_flight"
	JobRetrying  JobState = "retrying"
	JobScheduled JobState = "scheduled"
	JobBlocked   JobState = "blocked"
	// JobDead includes the dead letters that have been neither redriven nor discarded.
	JobDead JobState = "dead"
	// JobFinished is the state of any other offset. Such jobs cannot be listed.
	JobFinished JobState = "finished"
)

// ErrJobState is matched by the error of an action that does not apply to the state of its job.
var ErrJobState = jobadmin.ErrJobState

// JobInfo describes an unfinished job. Its bytes must not be modified.
type JobInfo struct {
	JobID
	State JobState
	// Timestamp, Key, Value and Headers are those of the job's record. A dead letter has no Timestamp, and the others
	// only with [QueueConfig.DeadLetterCopy].
	Timestamp  time.Time
	Key, Value []byte
	Headers    []Header
	// Attempts counts the attempts so far, including one in flight.
	Attempts int
	// LastError is as in [Job].
	LastError string
	// Since is when a job in flight was acquired, or its partition's leader took over if that was later. For a dead
	// letter it is the time of the letter. Otherwise it is zero.
	Since time.Time
	// NextRun is the end of the job's delay or backoff, or zero.
	NextRun time.Time
}

// JobQuery selects a page of jobs.
type JobQuery struct {
	// State selects the jobs in one state. By default all are listed, by state: in flight, retrying, dead, blocked,
	// scheduled and ready.
	State JobState
	// Limit is the most jobs in the page: up to 1,000, and 100 by default. A page also ends after 1 MiB of records.
	Limit int
	// Page is "" for the first page, or the next that [Log.Jobs] has returned.
	Page string
}

// Jobs returns a page of the unfinished jobs of a group's queue. next is "" after the last page; an earlier page
// may be short or empty. The cost of a page does not depend on the number of jobs.
//
// The jobs of a state are listed by partition, the scheduled ones by their time. The listing is no snapshot: a job
// whose state changes meanwhile may be missed or repeated. A delayed job that no worker has read yet is ready, with
// a NextRun. Jobs behind an open transaction are not listed.
//
// Jobs returns [ErrUnknownGroup] or a [*ConfigError].
// If a partition is corrupt or stays unavailable for 10 seconds, it returns the error with the jobs so far,
// and next continues after that partition.
func (l *Log) Jobs(ctx context.Context, group string, q JobQuery) (jobs []JobInfo, next string, err error) {
	in := instanceOf(l)
	if err := in.beginQueueCall(ctx, group); err != nil {
		return nil, "", err
	}
	defer in.end()
	page, err := in.operator.OperateQueue(ctx, &queueapi.Request{Op: queueapi.ListJobs, Group: group, State: queue.State(q.State), Limit: q.Limit, Page: q.Page})
	for _, j := range page.Jobs {
		jobs = append(jobs, JobInfo{JobID: JobID(j.JobID), State: JobState(j.State), Timestamp: base.FromUnixMillis(j.Timestamp), Key: j.Key, Value: j.Value,
			Headers: j.Headers, Attempts: j.Attempts, LastError: j.LastError, Since: base.FromUnixMillis(j.Since), NextRun: base.FromUnixMillis(j.NextRun)})
	}
	return jobs, page.Next, public(err)
}

// CancelJob finishes a job without running it, or discards its dead letter. It blocks until that is durable, and returns
// the state in which it found the job.
//
// If the job is in flight, the context of its [Log.Work] function ends with a cause that matches [ErrLockLost], its
// outcome is ignored, and [Tx.Ack] fails. So either the cancellation or the acknowledgement succeeds, never both. Other
// effects of the function are not undone, and a Kafka client is not interrupted. CancelJob waits up to 15 seconds for
// a transaction that has acknowledged the job.
//
// A partition remembers up to 10,000 canceled jobs that are blocked behind another blocked job, and further such
// cancellations fail. Canceling a key's jobs in order, as [Log.CancelJobs] does, has no limit.
//
// For a finished job it returns [JobFinished] and [ErrJobState]. It also returns [ErrUnknownGroup],
// [ErrUnknownTopic] for a topic that the queue does not read, or [ErrUnknownPartition].
// After [ErrOutcomeUnknown] the action may have been applied, and after any other error it has not.
func (l *Log) CancelJob(ctx context.Context, group string, id JobID) (was JobState, err error) {
	return instanceOf(l).actOnJob(ctx, &queueapi.Request{Op: queueapi.CancelJob, Group: group, Job: queueapi.JobID(id)})
}

// RunJob ends the delay or backoff of a job, or redrives its dead letter as [Log.Redrive] does. The job does not overtake
// other ready ones. For a job that is in flight, blocked or finished, RunJob returns that state and [ErrJobState]. Otherwise it is like
// [Log.CancelJob].
func (l *Log) RunJob(ctx context.Context, group string, id JobID) (was JobState, err error) {
	return instanceOf(l).actOnJob(ctx, &queueapi.Request{Op: queueapi.RunJob, Group: group, Job: queueapi.JobID(id)})
}

// RescheduleJob delays a job that is ready, retrying or scheduled until a time. The job keeps its attempts. With
// [QueueConfig.OrderByKey], a job that a worker has already reached blocks its key until then, and any other
// is overtaken by the later jobs of its key. For a job in another state,
// RescheduleJob returns that state and [ErrJobState]. Otherwise it is like [Log.CancelJob].
func (l *Log) RescheduleJob(ctx context.Context, group string, id JobID, at time.Time) (was JobState, err error) {
	return instanceOf(l).actOnJob(ctx, &queueapi.Request{Op: queueapi.RescheduleJob, Group: group, Job: queueapi.JobID(id), At: millisNotBefore(at)})
}

func (in *instance) actOnJob(ctx context.Context, req *queueapi.Request) (JobState, error) {
	if err := in.beginQueueCall(ctx, req.Group); err != nil {
		return "", err
	}
	defer in.end()
	resp, err := in.operator.OperateQueue(ctx, req)
	return JobState(resp.State), public(err)
}

package leat

import (
	"context"
	"errors"
	"strconv"
	"time"
)

// Work calls fn for each record of the topics, on several goroutines, until ctx is done. All workers of a
// group share one queue: each record goes to one of them, and a slow record blocks no other. The first
// worker of a group creates the queue with the defaults of [QueueConfig], and starts at the oldest record.
//
// The result of fn is the job's outcome:
//
//   - nil acknowledges the job.
//   - An error or a panic retries it after the queue's backoff. After the last attempt it becomes a
//     dead letter; see [Log.Redrive].
//   - [RetryAfter], [Snooze] and [Reject] choose another outcome.
//
// Delivery is at least once. Work stores outcomes in the background, so a job may run again after a
// crash; use [Tx.Ack] for effects that must happen exactly once. Each attempt is counted on disk before
// fn is called, so a job that crashes the process is isolated and becomes a dead letter too.
//
// The context passed to fn has the values of ctx, and the deadline of [WithJobTimeout]. It also ends when the
// job's lock is lost. In both cases fn's result is ignored. In a cluster, a lock also counts as lost when the
// partition's leader has not confirmed it for [QueueConfig.LockDuration]. Another worker may then run the job,
// and the later jobs of its key, before fn has returned.
//
// A call that is still running 5 seconds after its context ended is overdue: it is logged, and no longer counts
// toward [WithWorkers]. While three calls of one job ignore their ended contexts, its further attempts in this
// worker fail without a call. Failed attempts are logged too, at most once in 10 seconds.
//
// When ctx is done or the Log closes, Work starts no further job, and returns those that it acquired ahead
// without counting an attempt. It waits for all calls of fn, and cancels their contexts after
// [WithShutdownTimeout]. When Work returns, all outcomes are durable, unless its error says otherwise.
//
// Work returns the error of ctx, [ErrClosed] if the Log closed, or an error of [Log.NewWorker] or
// [Worker.Take]. It outlasts a full disk, and serves the other partitions while one is unavailable.
func (l *Log) Work(ctx context.Context, group string, topics []string, fn func(ctx context.Context, j *Job) error, opts ...WorkOption) error {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return err
	}
	if fn == nil {
		l.end()
		return errNoFunction
	}
	w, err := l.newWorker(ctx, group, topics, opts, fn)
	l.end() // Log.Close waits for the worker instead
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		err = ctx.Err()
	case <-w.stopped.Done():
		err = context.Cause(w.stopped)
	}
	if failed := w.Close(); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}

// WorkOption configures [Log.Work] or a [Worker].
type WorkOption func(*workConfig)

type workConfig struct {
	workers         int
	jobTimeout      time.Duration
	shutdownTimeout time.Duration
	priority        bool
}

const workersMax = 100_000

// WithWorkers sets how many jobs Work runs at a time. Default 16; 1 to 100,000. A Worker ignores it.
//
// Overdue calls do not count, up to 1,000 of them or n if that is more; see [Log.Work].
func WithWorkers(n int) WorkOption { return func(c *workConfig) { c.workers = n } }

// WithJobTimeout sets how long a job may run, by the Log's clock. Until then its acquisition lock is
// renewed; after that the attempt has failed. Default 10 minutes; at least 1 ms, or [Forever].
//
// The timeout also ends the context of a call whose job [Tx.Ack] has finished. With a [Config.Clock] other
// than the system's, the context reports no deadline, and is canceled with a cause that matches
// [context.DeadlineExceeded].
func WithJobTimeout(d time.Duration) WorkOption { return func(c *workConfig) { c.jobTimeout = d } }

// WithShutdownTimeout sets how long running jobs may continue after Work was told to stop, in real time.
// Their contexts are then canceled with the cause [ErrClosed]. Default 10 s; 0 cancels them at once, and
// [Forever] never. A Worker ignores it.
//
// A shutdown costs no attempt. After the cancellation, any failure returns the job to the queue, including
// [Reject] and a panic. Before it, so does an error that matches [context.Canceled], ErrClosed, or the error or
// cause of Work's context.
func WithShutdownTimeout(d time.Duration) WorkOption {
	return func(c *workConfig) { c.shutdownTimeout = d }
}

// WithPriority acquires records from a topic only while the topics listed before it have none available.
// Jobs that were already acquired run first. By default all partitions take turns.
func WithPriority() WorkOption { return func(c *workConfig) { c.priority = true } }

func newWorkConfig(opts []WorkOption) (workConfig, error) {
	c := workConfig{workers: 16, jobTimeout: 10 * time.Minute, shutdownTimeout: 10 * time.Second}
	for _, o := range opts {
		if o != nil {
			o(&c)
		}
	}
	switch {
	case c.workers < 1 || c.workers > workersMax:
		return c, &ConfigError{Property: "WithWorkers", Value: strconv.Itoa(c.workers), Rule: "must be from 1 to 100000"}
	case c.jobTimeout < time.Millisecond && c.jobTimeout != Forever:
		return c, &ConfigError{Property: "WithJobTimeout", Value: c.jobTimeout.String(), Rule: "must be at least 1 ms, or Forever"}
	case c.shutdownTimeout < 0 && c.shutdownTimeout != Forever:
		return c, &ConfigError{Property: "WithShutdownTimeout", Value: c.shutdownTimeout.String(), Rule: "must not be negative, or be Forever"}
	}
	return c, nil
}

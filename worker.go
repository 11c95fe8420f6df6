package leat

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/tx/update"
)

// Work calls fn for each record of the topics, on several goroutines, until ctx is done. All workers of a
// group share one queue, and each record goes to one of them. The first worker creates the queue with the
// defaults of [QueueConfig].
//
// If fn returns nil, the job is acknowledged. An error or a panic retries the job after a backoff. After the
// last attempt, the job becomes a dead letter; see [Log.Redrive].
// [RetryAfter], [Snooze] and [Reject] choose another outcome. An error that [Log.KeepRunning] considers temporary,
// such as [ErrUnavailable], costs no attempt.
//
// A job can run twice, for example after a crash. Use [Tx.Ack] for writes that must happen exactly once.
//
// The context of fn has the values of ctx. It ends after [WithJobTimeout], or when the worker loses the job's
// lock. Work then ignores fn's result, and another worker may start the job before fn has returned.
//
// When ctx is done or the Log closes, Work waits for the running jobs; see [WithShutdownTimeout]. It returns
// the error of ctx, [ErrClosed], or an error of [Log.NewWorker] or [Worker.Take]. All outcomes are then
// durable, unless the error says otherwise. Work keeps waiting while a cluster is unreachable.
//
// The [queues reference] describes crashes, locks and full disks.
//
// [queues reference]: https://github.com/leatlog/leat/blob/main/docs/reference/queues.md
func (l *Log) Work(ctx context.Context, group string, topics []string, fn func(ctx context.Context, j *Job) error, opts ...WorkOption) error {
	in := instanceOf(l)
	if err := in.beginQueueCall(ctx, group); err != nil {
		return err
	}
	if fn == nil {
		in.end()
		return errNoFunction
	}
	w, err := in.workers.Start(engine.Persistent(ctx), group, topics, newWorkConfig(opts), func(ctx context.Context, j *worker.Job) error {
		return fn(ctx, j.Handle.(*Job))
	})
	in.end() // Log.Close waits for the worker instead
	if err != nil {
		return public(err)
	}
	err = public(w.Wait(ctx))
	if failed := w.Shutdown(ctx); failed != nil {
		return errors.Join(err, public(failed))
	}
	return err
}

// Job is a record that a worker has acquired from a queue. Its key, value and headers stay valid
// indefinitely, and must not be modified. Pass the pointer on, not a copy of the Job.
type Job struct {
	Record
	// Attempt is the number of this delivery, starting at 1.
	Attempt int
	// LastError is the error of an earlier attempt, or "". Above 256 bytes, " … " replaces its middle.
	LastError string

	inner any // *worker.Job
}

// setJobHandles implements worker.Options.SetHandles.
func setJobHandles(states []worker.Job, tp base.TopicPartition, deliveries []queue.Delivery) (malformed error) {
	jobs := make([]Job, len(states))
	for i := range jobs {
		d := &deliveries[i]
		r, err := worker.RecordOf(tp, d)
		if err != nil {
			malformed = err
		}
		jobs[i] = Job{Record: Record(r), Attempt: d.Count, LastError: d.LastError, inner: &states[i]}
		states[i].Handle = &jobs[i]
	}
	return malformed
}

// NotBefore returns a header that delays a record: no queue delivers it before t, by the clock of the
// partition's leader. The delay may have any length; a time beyond the range of Unix milliseconds means never.
// A delayed record uses no memory, and blocks neither other records nor retention. Consumers and consumer
// groups ignore the header.
//
// Kafka producers can set it too: the key is leat-not-before, and the value is Unix milliseconds as a
// decimal integer. Any other value makes the record a dead letter, unless the queue has no dead letter topic
// and so ignores the header. In such a queue, a number that is too large means never.
func NotBefore(t time.Time) Header {
	return Header{Key: queue.NotBeforeHeader, Value: strconv.AppendInt(nil, millisNotBefore(t), 10)}
}

// millisNotBefore rounds t up to Unix milliseconds.
func millisNotBefore(t time.Time) int64 {
	ms := base.UnixMillis(t)
	if ms < queue.Never && t.Nanosecond()%int(time.Millisecond) > 0 {
		ms++
	}
	return ms
}

// RetryAfter returns an outcome that retries a job after d instead of the queue's backoff. The attempt
// counts, so after the last one the job becomes a dead letter. The result wraps err, which may be nil.
// d may be [Forever], as for [Snooze].
func RetryAfter(d time.Duration, err error) error { return worker.RetryAfter(d, err) }

// Snooze returns an outcome that delivers a job again after d, without counting the attempt.
//
// With [Forever], the job stays delayed until a call such as [Log.RunJob] or [Log.CancelJob],
// and with [QueueConfig.OrderByKey] it blocks its key that long. Any other negative d means no delay.
func Snooze(d time.Duration) error { return worker.Snooze(d) }

// Reject returns an outcome that makes a job a dead letter without further attempts. The result wraps
// err, which may be nil. For the outcomes of [Log.Process], see [WithRetry].
func Reject(err error) error { return worker.Reject(err) }

// Ack adds the acknowledgement of jobs to the transaction: they are finished if and only if it commits.
// The rows and records that a transaction writes for a job are therefore stored exactly once, even
// across crashes and timeouts. After the commit, [Log.Work] ignores the result of the job's function.
//
// If a worker no longer holds one of the jobs, the transaction stores nothing, even if its function ignores
// the error of Ack, and [Log.Update] or [Log.Process] returns [ErrLockLost]. The same goes for a
// [*ConfigError] if a job is not from a worker of this Log. Process commits such a transaction at once,
// instead of batching it with later ones.
func (tx *Tx) Ack(jobs ...*Job) error {
	return tx.wrote(txOf(tx).Ack(len(jobs), func(i int) update.Job { return jobOf(jobs[i]) }))
}

// WorkOption configures [Log.Work] or a [Worker].
type WorkOption func(*workConfig)

type workConfig worker.Config

// WithWorkers sets how many jobs Work runs at a time. Default 16; 1 to 100,000. A Worker ignores it.
//
// A call that is still running 5 seconds after its context ended is overdue. It is logged, and no longer counts
// toward n. That holds for up to 1,000 overdue calls, or n if that is more. If three calls of one job are still
// running after their contexts ended, this worker fails the job's further attempts without calling the function.
func WithWorkers(n int) WorkOption { return func(c *workConfig) { c.Workers = n } }

// WithJobTimeout sets how long a job may run, by the Log's clock. Until then its acquisition lock is
// renewed; after that the attempt has failed. Default 10 minutes; at least 1 ms, or [Forever].
//
// The timeout also ends the context of a call whose job [Tx.Ack] has finished. With a [Config.Clock] other
// than the system's, the context reports no deadline, and is canceled with a cause that matches
// [context.DeadlineExceeded].
func WithJobTimeout(d time.Duration) WorkOption { return func(c *workConfig) { c.JobTimeout = d } }

// WithShutdownTimeout sets how long running jobs may continue after Work was told to stop, in real time.
// Their contexts are then canceled with the cause [ErrClosed]. Default 10 s; 0 cancels them at once, and
// [Forever] never. Except with Forever, a dialed Log also cancels them once its server has been unreachable for 3 s.
// A Worker ignores it.
//
// A shutdown costs no attempt. After the cancellation, any failure returns the job to the queue, including
// [Reject] and a panic. Before it, so does an error that matches [context.Canceled], ErrClosed, or the error or
// cause of Work's context.
func WithShutdownTimeout(d time.Duration) WorkOption {
	return func(c *workConfig) { c.ShutdownTimeout = d }
}

// WithPriority acquires records from a topic only while the topics listed before it have none available.
// Jobs that were already acquired run first. By default all partitions are served round-robin.
func WithPriority() WorkOption { return func(c *workConfig) { c.Priority = true } }

// WithRateLimit limits this worker to perSecond jobs per second on average, by the Log's clock, and to burst jobs at once.
// Retries count too. The limit applies before jobs are acquired, so the others stay available to other workers, and
// spend no attempt. Each acquisition is a write, so a high rate needs a burst of at least the jobs in the time of one write.
func WithRateLimit(perSecond float64, burst int) WorkOption {
	return func(c *workConfig) { c.Rate = &worker.Rate{PerSecond: perSecond, Burst: burst} }
}

func newWorkConfig(opts []WorkOption) worker.Config {
	c := worker.DefaultConfig()
	for _, o := range opts {
		if o != nil {
			o((*workConfig)(&c))
		}
	}
	return c
}

// Worker takes jobs from a queue and finishes them explicitly, for programs that process jobs in batches
// or run their own goroutines. Most programs use [Log.Work]. A Worker is safe for concurrent use.
//
// The Worker renews the acquisition lock of each job until the job is finished or times out; see
// [WithJobTimeout]. Its jobs have no context, so a lost lock shows only when the job is finished.
type Worker struct {
	inner any // *worker.Worker
}

// NewWorker returns a worker of a group's queue for the topics, which must exist unless
// [Config.AutoCreateTopics] is set. It also reads partitions that are added later. If the queue does not
// exist, it is created as by [Log.Work].
//
// NewWorker blocks until the queue is attached to all partitions. If some stay unavailable for 10 seconds, it
// logs a warning and returns a worker that attaches them once they are available.
//
// NewWorker returns [ErrUnknownTopic], [ErrNoQueues], an [*InvalidNameError], a [*ConfigError], or
// [ErrUnknownGroup] if a consumer group has that name. Without a quorum, the error for a topic that this node
// does not know matches both ErrUnknownTopic and [ErrNoQuorum].
func (l *Log) NewWorker(ctx context.Context, group string, topics []string, opts ...WorkOption) (*Worker, error) {
	in := instanceOf(l)
	if err := in.beginQueueCall(ctx, group); err != nil {
		return nil, err
	}
	defer in.end()
	w, err := in.workers.Start(ctx, group, topics, newWorkConfig(opts), nil)
	if err != nil {
		return nil, public(err)
	}
	return &Worker{w}, nil
}

// Take blocks until jobs are available, and returns from 1 to limit of them. Their attempts are counted
// on disk. Finish each with [Worker.Finish] or [Tx.Ack].
//
// Take returns the error of ctx, or the error that has stopped the worker: [ErrClosed],
// [ErrTopicDeleted], [ErrUnknownGroup] if the queue was deleted, [ErrStorageFailed] or [ErrCorrupt].
// After a corrupt batch, the queue continues once [Partition.DeleteRecords] has removed it.
func (w *Worker) Take(ctx context.Context, limit int) ([]*Job, error) {
	jobs, err := worker.Take[*Job](ctx, workerOf(w), limit)
	return jobs, public(err)
}

// Finish gives jobs an outcome, and blocks until that is durable. The outcome has the same meaning as
// the result of the function of [Log.Work]; nil acknowledges the jobs. Finish waits for an unfinished
// transaction that has acknowledged one of them.
//
// If the worker no longer holds a job, Finish still finishes the others, and returns [ErrLockLost]. For
// a job of another worker it returns a [*ConfigError] and finishes none. After any other error, including
// that of ctx, the outcome may or may not be stored; if it is not, the jobs are delivered again. In a
// cluster that is also true of ErrLockLost, because an outcome is sent again if its response was lost.
func (w *Worker) Finish(ctx context.Context, outcome error, jobs ...*Job) error {
	return public(workerOf(w).Finish(ctx, outcome, len(jobs), func(i int) *worker.Job { return jobOf(jobs[i]) }))
}

// Close returns the unfinished jobs to the queue without counting their attempts, and blocks until that
// is durable. A blocked Take returns [ErrClosed]. Later calls return the same result.
func (w *Worker) Close() error { return public(workerOf(w).Close()) }

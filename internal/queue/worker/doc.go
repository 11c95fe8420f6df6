// Package worker runs the members of queues that are part of the program: Log.Work and Log.NewWorker.
//
// A [Worker] attaches each partition of its topics to the queue (attach.go), and then reaches it through a source
// (source.go). The sources acquire only as many records as the worker has demand for. Each acquired record is a [Job]:
// it is ready until a goroutine takes it, and then running until it has an outcome (outcome.go). Meanwhile the worker
// renews its lock, or times it out (renew.go). The program takes jobs with [Take], or has the worker call a
// function for each (call.go).
//
// Delivery is at least once: an attempt is durable before its job is taken, and an outcome is stored afterwards,
// unless a transaction commits it; see update.Job.
//
// A [Set] holds the workers of a Log. They share one budget for the jobs that they acquire ahead, and stagger
// the jobs that may have crashed the process (suspect.go).
//
// A worker has one goroutine for its timers, one for each topic, one for each source with something to send, and
// those that call its function. Close waits for all of them. Worker.mu guards the state of the worker, its sources
// and its jobs, and is never held during a request or a call of the function.
//
// A job that a failover or a broken connection keeps from its worker spends no attempt, unless the worker reaches no leader
// for the lock duration. A job that is canceled while it is ready is not started, unless it was just being delivered or its
// node is unreachable; its context then ends at the next renewal. If a process dies during a two-phase commit that
// acknowledges a job, the job stays in flight until that transaction times out, however short its lock is.
//
// Jobs that two crashes have interrupted run one at a time, to find the faulty job.
//
// With MaxAttempts set to 1, a job becomes a dead letter at its first failure, timeout or crash. Snooze, a graceful
// shutdown or a change of the partition's leader can still make the job run again, so keep your function safe to repeat.
//
// Work fetches up to 1,024 jobs in advance. These jobs count as in_flight, and return to the queue if they do not start
// within 3 s.
//
// If the job function returns ErrDiskFull, or ErrStorageFailed in a cluster, the attempt does not count. The job
// backs off as in any other outage (outage.go).
package worker

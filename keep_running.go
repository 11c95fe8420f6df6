package leat

import (
	"context"

	"github.com/leatlog/leat/internal/engine/restart"
	"github.com/leatlog/leat/internal/queue/worker"
)

// KeepRunning calls run, and calls it again whenever it returns a temporary error. It is the restart loop for [Log.Work] and
// [Log.Process]:
//
//	err := log.KeepRunning(ctx, func() error { return orders.Process(ctx, "billing", bill) })
//
// An error is temporary if the Log is unavailable for now: a [*LeaderError], [ErrNoQuorum], [ErrNotEnoughReplicas],
// [ErrGroupNotAvailable], [ErrUnavailable], [ErrOutcomeUnknown], [ErrDiskFull] or [ErrAggregateBehind], also if the function
// of Process has wrapped it. KeepRunning logs such an error, and waits from 1 s to 30 s.
//
// It returns any other result of run, such as a [*ProcessError] for a bad record, or [ErrStorageFailed]. If ctx ends or
// the Log closes while it waits, it returns the context's error or [ErrClosed].
func (l *Log) KeepRunning(ctx context.Context, run func() error) error {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return err
	}
	in.end() // Close must not wait for run
	if run == nil {
		return errNoFunction
	}
	isTemporary := func(err error) bool {
		// A full disk can also fail the storage, and the error then matches both.
		return in.updates.IsOutage(err) && !worker.IsPermanent(err)
	}
	return restart.Run(ctx, restart.Options{Stopping: in.calls.Stopping(), Clock: in.cfg.Clock, Logger: in.cfg.Logger, IsTemporary: isTemporary}, run)
}

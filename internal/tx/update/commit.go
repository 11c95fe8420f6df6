package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// Job is a record that a worker has acquired from a queue, whose acknowledgement can commit with a transaction.
type Job interface {
	// CheckHeld returns an error unless a worker of the Runner's Log holds the job.
	CheckHeld(r *Runner) error
	// AppendAck adds the job's acknowledgement to the list of its member and partition.
	AppendAck(all []engine.Acks) []engine.Acks
	// Settled reports the end of the commit to the worker. It must follow each call of AppendAck.
	Settled(stored bool)
}

// Commit stores the records of buf and the acknowledgements of jobs, by passing them to send with the read set.
// It returns storetype.ErrRowChanged after a conflict.
func (r *Runner) Commit(buf *txbuf.Buffer, jobs []Job, send func([]*engine.Append, engine.Seen) error) error {
	return settle(jobs, commit(buf, appendAcks(nil, jobs), send))
}

// commit passes the batches of buf to send, with the read set and the acknowledgements.
func commit(buf *txbuf.Buffer, acks []engine.Acks, send func([]*engine.Append, engine.Seen) error) error {
	batches := buf.Batches()
	if err := batches.Add(buf); err != nil {
		return err
	}
	return batches.Store(func(list []*engine.Append, seen engine.Seen) error {
		seen.Acks = acks
		return send(list, seen)
	})
}

// settle reports the result of a commit to the workers of its jobs, and returns it.
func settle(jobs []Job, err error) error {
	for _, j := range jobs {
		j.Settled(err == nil)
	}
	return AckError(err)
}

// store sends a commit without offsets to the engine.
func (r *Runner) store(ctx context.Context, batches []*engine.Append, seen engine.Seen) error {
	return engine.MapError(r.NoteAbandoned(batches, r.Committer.Commit(ctx, batches, seen, nil)))
}

// appendAcks adds the acknowledgements of jobs to those of a transaction, and sorts each list.
func appendAcks(all []engine.Acks, jobs []Job) []engine.Acks {
	for _, j := range jobs {
		all = j.AppendAck(all)
	}
	for i := range all {
		slices.SortFunc(all[i].List, func(a, b queue.Ack) int { return cmp.Compare(a.First, b.First) })
		all[i].List = slices.Compact(all[i].List)
	}
	return all
}

// AckError translates the rejection of an acknowledgement. An invalid one names two deliveries of a record.
func AckError(err error) error {
	if errors.Is(err, queue.ErrNotAcquired) || errors.Is(err, queue.ErrHeld) || errors.Is(err, queue.ErrInvalidAck) {
		return fmt.Errorf("%w: %w", ErrLockLost, err)
	}
	return err
}

// UnlessChanged validates the reads of a function that stores nothing. It returns
// storetype.ErrRowChanged if they were stale, which happens only in a cluster, and otherwise err, the
// function's result. failed reports whether a Tx method returned an error.
func (r *Runner) UnlessChanged(ctx context.Context, buf *txbuf.Buffer, failed bool, err error) error {
	if failed || !buf.HasRead() || ctx.Err() != nil {
		return err
	}
	buf.Undo(0)
	if r.Committer.LocksReads() {
		if err := r.CheckTurn(buf); err != nil {
			return err
		}
	}
	unseen := commit(buf, nil, func(batches []*engine.Append, seen engine.Seen) error { return r.store(ctx, batches, seen) })
	switch {
	case errors.Is(unseen, storetype.ErrRowChanged):
		return unseen
	case unseen == nil, errors.Is(unseen, engine.ErrOutcomeUnknown): // the reads were validated; only the empty commit is in doubt
		return err
	}
	return unvalidatedError(err, unseen)
}

// unvalidatedError returns the error of a call whose reads could not be validated because of cause. The
// function's result may be due to inconsistent rows, so only its text is kept.
func unvalidatedError(result, cause error) error {
	if result == nil {
		return cause
	}
	return fmt.Errorf("%w; the function returned %q for reads that could not be validated", cause, result)
}

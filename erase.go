package leat

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/table/aggregate"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// EraseProgress is the current step of an erasure on one node.
type EraseProgress struct {
	// Node is 0 for a standalone Log.
	Node uint64
	// Step is for people, and may change. Done of its Total items are complete.
	Step        string
	Done, Total int
}

// EraseResult describes what an erasure has had to leave.
type EraseResult struct {
	// Tombstones lists the partitions that still have the keys of deleted records, by topic and partition.
	Tombstones []KeptTombstones
	// Postponed lists the topics that may still have expired or overwritten values, by name. The values of deleted keys
	// are never postponed.
	Postponed []PostponedErasure
}

// PostponedErasure names a topic in which a later erasure has to remove expired or overwritten values.
type PostponedErasure struct {
	Topic string
	// Reason says what the erasure waits for. It is for people, and may change.
	Reason string
}

// KeptTombstones are the tombstones of a partition that TopicConfig.DeleteRetention keeps, so that consumers learn of
// the deletions. Each has a key and headers, but no value.
type KeptTombstones struct {
	Topic     string
	Partition int32
	Count     int64
	// Until is the time after which another erasure removes them.
	Until time.Time
}

// EraseError reports that a node may still have deleted data in its files.
type EraseError struct {
	// Node is 0 for a standalone Log.
	Node uint64
	Err  error
}

// Error names the node and the cause.
func (e *EraseError) Error() string { return (*eraseapi.NodeError)(e).Error() }

// Unwrap returns the cause.
func (e *EraseError) Unwrap() error { return e.Err }

// Erase removes from every node's files the keys and values of everything that was deleted, overwritten or expired before the
// call. It blocks until all nodes have finished, while the Log stays in use. That can take as long as copying the data, so
// delete many things and then erase once. Backups, tiered storage and mirrors are not changed.
//
// Erase first waits until every aggregate has folded the records that were acknowledged before the call, since those may delete
// rows. If an aggregate has stopped, Erase removes the rest and returns an error.
//
// The result lists what [must stay for now], such as the keys of tombstones. progress, which may be nil, is called on the
// caller's goroutine.
//
// Each node continues if ctx ends, and repeats an interrupted erasure. Erase returns an [*EraseError] for each node that has
// failed or was unreachable for 30 s; call it again once that node is back. It also returns [ErrClosed] or ctx's error.
//
// Erase returns [ErrInCallback] where it would wait for its caller: in a hook, in a function of Update, View, Process or an aggregate,
// in a loop over Table.Scan or the initial rows of Table.Changes, and in a job of Work whose record has been deleted.
// Erase cannot recognize the caller's Kafka transactions, jobs from Worker.Take or scans under iter.Pull, so end those first.
//
// [must stay for now]: https://github.com/leatlog/leat/blob/main/docs/reference/erasure.md#the-guarantee
func (l *Log) Erase(ctx context.Context, progress func(EraseProgress)) (res EraseResult, _ error) {
	in := instanceOf(l)
	if err := contextError(ctx); err != nil {
		return res, err
	}
	if err := in.checkEraseCaller(); err != nil {
		return res, err
	}
	ctx, done := in.calls.UntilStopping(ctx)
	left, err := eraseapi.Run(ctx, in.pollErasure, func(p eraseapi.Progress) {
		if progress != nil {
			progress(EraseProgress(p))
		}
	})
	for _, t := range left.Tombstones {
		res.Tombstones = append(res.Tombstones, KeptTombstones(t))
	}
	for _, p := range left.Postponed {
		res.Postponed = append(res.Postponed, PostponedErasure(p))
	}
	errs := []error{public(done(err))}
	for _, e := range left.Failed {
		errs = append(errs, &EraseError{e.Node, public(e.Err)})
	}
	return res, errors.Join(errs...)
}

// checkEraseCaller returns ErrInCallback if this goroutine holds something that every erasure may wait for.
func (in *instance) checkEraseCaller() error {
	if in.tables.InScan() {
		return fmt.Errorf("leat: Erase would wait for the scan that calls it; call it after the loop%.0w", ErrInCallback)
	}
	for _, owner := range in.callouts.Owners() {
		switch owner.(type) {
		case nil: // a hook, which may hold up a compaction
			return ErrInCallback
		case *aggregate.Aggregate:
			return fmt.Errorf("leat: Erase would wait for the aggregate whose function calls it%.0w", ErrInCallback)
		case update.Callout:
			return fmt.Errorf("leat: Erase would wait for the Update, View or Process that calls it; call it after the commit, or from a job%.0w", ErrInCallback)
		}
	}
	return nil
}

// pollErasure polls all nodes, and fails if one of them waits for the job that this goroutine runs.
func (in *instance) pollErasure(ctx context.Context, id string) ([]eraseapi.Status, error) {
	nodes, err := in.operator.PollErasure(ctx, id)
	for _, owner := range in.callouts.Owners() {
		handler, inWork := owner.(worker.Handler)
		if inWork && slices.ContainsFunc(nodes, func(n eraseapi.Status) bool { return n.Awaits(handler.Job()) }) {
			return nil, fmt.Errorf("leat: Erase would wait for the job that calls it, whose record is deleted; the erasure continues when the job has ended%.0w", ErrInCallback)
		}
	}
	return nodes, err
}

// readerPositions implements erasure.Positions.
func (in *instance) readerPositions(ctx context.Context, found func(base.TopicPartition, Offset)) error {
	in.mu.Lock()
	children := slices.Collect(maps.Keys(in.children))
	in.mu.Unlock()
	for _, child := range children {
		c, ok := child.(*Consumer)
		if !ok {
			continue
		}
		for _, tp := range consumerOf(c).Assignment() {
			at, err := consumerOf(c).Position(tp)
			if err == nil { // otherwise the consumer has just closed, or removed the partition
				found(tp, at)
			}
		}
	}
	return in.groupAdmin().Positions(ctx, found)
}

package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// patience is how long a run waits for a transaction or a job. It exceeds their default timeouts.
const patience = 2 * time.Minute

// run is one erasure on this node.
type run struct {
	o      *Options
	report progress.Reporter
	// Guarded by Service.mu:
	status eraseapi.Status
	mark   string // store.ReplicaMark once the replicas had caught up

	setMark    func(string)
	setReason  func(string)
	topics     []*catalog.Topic
	partitions []base.PartitionID               // empty means all
	asked      map[base.PartitionID]base.Offset // schedule.Ends
	local      []localPartition
	tombstones []eraseapi.Tombstones
	postponed  map[string]bool // by eraseapi.Postponed.String
}

// localPartition is a replica on this node. The run covers the deletions below end.
type localPartition struct {
	*catalog.Partition
	replica *store.Partition
	end     base.Offset
	// The run compacts the tail only below unread. Once examined is set, that offset is the one for readers at position.
	unread, position base.Offset
	examined         bool
	// kept is what a requested run has left, and passed the offset below which dropStreamKeys may remove it.
	kept   eraseapi.Tombstones
	passed base.Offset
}

// countTombstones sets p.kept.
func (p *localPartition) countTombstones(ctx context.Context) (store.Tombstones, error) {
	t, err := p.replica.Tombstones(ctx, p.end)
	p.kept = eraseapi.Tombstones{Topic: p.Topic.Name, Partition: p.Number, Count: t.Kept, Until: time.UnixMilli(t.Horizon).UTC()}
	return t, err
}

func (p *localPartition) String() string {
	return fmt.Sprintf("topic %q partition %d", p.Topic.Name, p.Number)
}

func (s *Service) newRun() *run {
	r := &run{o: &s.o, postponed: make(map[string]bool)}
	r.status = eraseapi.Status{State: eraseapi.Running, Progress: eraseapi.Progress{Step: "starting"}}
	r.report = func(name string, done, total int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.status.Progress = eraseapi.Progress{Step: name, Done: done, Total: total}
	}
	r.setMark = func(mark string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.mark = mark
	}
	r.setReason = func(reason string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.status.Reason = reason
	}
	return r
}

// run continues after an error, so that one partition or shard does not keep the others from being erased.
func (r *run) run(ctx context.Context) (err error) {
	catchUp := func() error { return r.o.Engine.CatchUp(ctx, r.partitions, r.report) }
	releaseLogs := func(ctx context.Context, partitions []base.PartitionID) error {
		return r.o.Engine.ReleaseLogs(ctx, partitions, r.report)
	}
	if !r.scheduled() { // a record that was acknowledged before the request may delete a row
		err = r.o.AwaitAggregates(ctx, r.report, patience)
	}
	behind, wait := catchUp(), patience
	awaitTransactions := func() error {
		err := r.awaitTransactions(ctx, wait)
		if err != nil {
			wait = 0
		}
		return err
	}
	for _, do := range []func() error{
		r.begin,
		awaitTransactions,
		func() error { return r.each(ctx, "completing the deletions of streams", r.completeDeletions) },
		func() error { return r.each(ctx, "deleting expired rows", r.expireRows) },
		func() error { return r.each(ctx, "finishing acknowledged jobs", r.settleJobs) },
		func() error { return r.dropCopies(ctx) },
		func() error {
			if behind != nil {
				return behind
			}
			return catchUp() // with those deletions
		},
		awaitTransactions,
		func() error { return r.awaitReaders(ctx) },
		func() error { return releaseLogs(ctx, r.partitions) },
		func() error { return r.each(ctx, "compacting", r.compact) },
		func() error { return r.cancelDeletedEvents(ctx) },
		func() error { return r.dropStreamKeys(ctx) },
		func() error { return r.cancelDeletedEvents(ctx) },
		func() error {
			return r.purge(ctx, db.PurgeOptions{Partitions: r.partitions, ReleaseLogs: releaseLogs, Report: r.report})
		},
	} {
		if stop := cmp.Or(context.Cause(ctx), r.o.Store.Failure()); stop != nil {
			return stop
		}
		err = cmp.Or(err, do())
	}
	for _, p := range r.local {
		if p.kept.Count > 0 && p.Topic.Name != engine.OffsetsTopic { // its keys are names and ids, which are never erased
			r.tombstones = append(r.tombstones, p.kept)
		}
	}
	r.local = nil
	return err
}

// A purge that lacks disk space is repeated after purgeRetryDelay, up to purgeRetriesMax times.
const purgeRetryDelay, purgeRetriesMax = time.Second, 10

// purge rewrites the files. On a full disk, the copies can use up the space before their originals and the write-ahead log
// are freed. The next attempt continues with the files that are left.
func (r *run) purge(ctx context.Context, o db.PurgeOptions) error {
	for retries := 0; ; retries++ {
		err := r.o.Store.Purge(ctx, o)
		if !errors.Is(err, storetype.ErrDiskFull) || retries == purgeRetriesMax {
			return err
		}
		if base.Sleep(ctx, base.SystemClock{}, purgeRetryDelay) != nil {
			return context.Cause(ctx)
		}
	}
}

// scheduled reports whether no caller has requested the run.
func (r *run) scheduled() bool { return len(r.partitions) > 0 }

// begin finds the local replicas.
func (r *run) begin() error {
	mark, err := r.o.Store.ReplicaMark()
	r.setMark(mark)
	if !r.scheduled() {
		r.topics = r.o.Catalog.All() // the node may only now have learned of some
	}
	for _, t := range r.topics {
		for _, p := range t.Partitions() {
			if replica, failed := local.Open(p); failed == nil {
				r.local = append(r.local, localPartition{Partition: p, replica: replica})
			} else if r.matters(p) {
				err = cmp.Or(err, failed)
			}
		}
	}
	return err
}

// matters reports whether the error of a partition fails the run. Otherwise it was deleted or moved after the run began.
func (r *run) matters(p *catalog.Partition) bool {
	return !p.Topic.Deleted() && r.o.Engine.Stores(p.At)
}

// each calls do for all local replicas, and returns the first error.
func (r *run) each(ctx context.Context, name string, do func(context.Context, *localPartition) error) (first error) {
	for i := range r.local {
		p := &r.local[i]
		r.report(name, i, len(r.local))
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := do(ctx, p); err != nil && r.matters(p.Partition) {
			first = cmp.Or(first, fmt.Errorf("%s: %v: %w", name, p, engine.MapError(err)))
		}
	}
	return first
}

// awaitTransactions sets the end of each partition, and waits for the transactions that compaction would stop at.
func (r *run) awaitTransactions(ctx context.Context, patience time.Duration) error {
	for i := range r.local {
		r.local[i].end = r.local[i].replica.HighWatermark()
	}
	return r.report.Await(ctx, "waiting for open transactions", patience, func() (left []string, _ error) {
		for i := range r.local {
			if p := &r.local[i]; p.Topic.Config().CleanupPolicy.Compacts() && p.replica.LastStable() < p.end && r.matters(p.Partition) {
				left = append(left, fmt.Sprintf("%v at offset %d", p, p.replica.LastStable()))
			}
		}
		return left, nil
	})
}

func (r *run) expireRows(ctx context.Context, p *localPartition) error {
	unconfirmed, err := r.o.Maintenance.ExpireRows(ctx, p.Partition)
	if unconfirmed {
		r.postpone(p, "expired rows stay until the clock is confirmed, for up to an hour of running after downtime or a step of the clock")
	}
	return err
}

// postpone reports values that a later run has to erase.
func (r *run) postpone(p *localPartition, reason string) {
	line := eraseapi.Postponed{Topic: p.Topic.Name, Reason: reason}.String()
	r.postponed[line] = true
}

// settleJobs has the queues drop their copies of the jobs that transactions have acknowledged. Any change does that first.
func (r *run) settleJobs(ctx context.Context, p *localPartition) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	groups, err := r.o.Store.GroupsWithReceipts(p.At.ID())
	for _, group := range groups {
		err = cmp.Or(err, r.o.Queues.DeleteRecords(ctx, p.Partition, group, 0))
	}
	return err
}

// dropCopies has the queues drop their copies of deleted records. They keep that of a running job until it ends.
func (r *run) dropCopies(ctx context.Context) error {
	defer r.setReason("")
	return r.report.Await(ctx, "waiting for the jobs of deleted records", patience, func() (left []string, first error) {
		for i := range r.local {
			p := &r.local[i]
			groups, err := r.o.Store.GroupsWithDeletedCopies(p.At.ID())
			for _, g := range groups {
				left = append(left, eraseapi.AwaitedJobs{Group: g.Name, TopicPartition: p.Name(), Below: g.DeletedBefore}.String())
				err = cmp.Or(err, r.o.Queues.DeleteRecords(ctx, p.Partition, g.Name, 0))
			}
			if err != nil && r.matters(p.Partition) {
				first = cmp.Or(first, fmt.Errorf("%v: %w", p, engine.MapError(err)))
			}
		}
		r.setReason(strings.Join(left, "\n")) // the caller may be one of those jobs
		return left, first
	})
}

// compact removes the deleted records from the batches of a partition.
func (r *run) compact(ctx context.Context, p *localPartition) error {
	if err := cmp.Or(p.replica.DropTrimmed(), p.replica.DropTrimmedRows(ctx)); err != nil || !p.Topic.Config().CleanupPolicy.Compacts() {
		return err
	}
	if r.scheduled() { // the next scheduled run removes the rest
		// A program that writes in each of its short runs would never reach the current end, and so never purge its files.
		if end, interrupted := r.asked[p.At.ID()]; interrupted {
			return r.o.Maintenance.ResumeTo(ctx, p.Partition, end, p.unread)
		}
		r.asked[p.At.ID()] = p.end
		return r.o.Maintenance.CompactTo(ctx, p.Partition, p.end, p.unread, false)
	}
	if err := r.o.Maintenance.CompactTo(ctx, p.Partition, p.end, p.unread, true); err != nil {
		return err
	}
	lag := p.Topic.Config().MinCompactionLag
	if lag > 0 {
		p.end = min(p.end, cmp.Or(r.asked[p.At.ID()], p.end))
		r.asked[p.At.ID()] = p.end
	}
	t, err := p.countTombstones(ctx)
	switch {
	case err != nil || p.replica.CompactedTo() >= p.end:
		return err
	case p.replica.CompactedTo() >= p.unread && t.Uncompacted == 0:
		r.postpone(p, "overwritten values in the tail stay until its groups, queues and consumers have read it, or for SegmentAge")
	case lag <= 0:
		return fmt.Errorf("compaction stopped at offset %d of %d", p.replica.CompactedTo(), p.end)
	case t.Uncompacted > 0:
		return fmt.Errorf("min.compaction.lag.ms keeps the values of %d deleted keys for up to %v; lower it, or wait", t.Uncompacted, lag)
	}
	return nil
}

package updates

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/appends"
	"github.com/leatlog/leat/internal/cluster/coordinators"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/onephase"
	"github.com/leatlog/leat/internal/cluster/queues"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/tx/turn"
)

// An Update that package onephase declines is an ordinary Kafka transaction with a producer owned by the node. Its
// partitions are added, then their leaders store the batches concurrently while the group
// coordinator stores the offsets, and the leaders of acknowledged jobs store holds. If all succeed the
// transaction is committed, otherwise aborted. A transient failure, such as a partition without a
// leader, is retried in a new transaction. The outcome is unknown only if the response to the commit
// is lost.

// Committer commits this node's Updates, with a pool of transactional ids. The ids are stable across
// restarts, so their number is bounded, and a transaction left open ends at the id's next use.
type Committer struct {
	core         *core.Core
	tables       *Tables
	admission    *Admission
	appender     *appends.Appender
	groups       *coordinators.Groups
	transactions *coordinators.Transactions
	queues       *queues.Router
	onePhase     *onephase.Sender
	leader       *onephase.Leader
	tasks        core.Tasks

	slots chan struct{} // semaphore of capacity updatesAtOnce
	polls chan struct{} // semaphore of capacity turnPollsMax
	kept  turn.Keeper   // this node's turns

	onePhaseCommits, twoPhaseCommits atomic.Int64

	mu   sync.Mutex
	made map[string]struct{}
	idle []*updater // most recently used last
}

var _ engine.Committer = (*Committer)(nil)

// Options are the components through which a Committer reads and writes.
type Options struct {
	Tables       *Tables
	Admission    *Admission
	Appender     *appends.Appender
	Groups       *coordinators.Groups
	Transactions *coordinators.Transactions
	Queues       *queues.Router
	OnePhase     *onephase.Sender
	Leader       *onephase.Leader
}

// NewCommitter returns a Committer, and registers the call that it serves.
func NewCommitter(c *core.Core, o Options) *Committer {
	cm := &Committer{core: c, tables: o.Tables, admission: o.Admission, appender: o.Appender,
		groups: o.Groups, transactions: o.Transactions, queues: o.Queues, onePhase: o.OnePhase, leader: o.Leader,
		slots: make(chan struct{}, updatesAtOnce), polls: make(chan struct{}, turnPollsMax)}
	c.Handle(rpc.KindLock, rpc.ToMembersOnceServing, rpc.JSONHandler(cm.serveLock))
	return cm
}

// ReleaseTurns ends the turns that this node keeps for reuse, when it closes.
func (cm *Committer) ReleaseTurns() { cm.kept.Close() }

// Wait waits for the aborts, releases of turns and confirmations that continue in the background. They end soon after
// the core is canceled.
func (cm *Committer) Wait() {
	cm.tasks.Wait()
	cm.tables.tasks.Wait()
}

// updateRetryTimeout is how long an Update is retried while nodes that it needs are unreachable
// (delivery.timeout.ms).
const updateRetryTimeout = 2 * time.Minute

// CheckCommit implements engine.Committer.
func (cm *Committer) CheckCommit(ctx context.Context) error {
	return cm.core.RequireVersion(ctx, core.TransactionsVersion)
}

// Commit implements engine.Committer.
func (cm *Committer) Commit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) error {
	if len(batches) == 0 && offsets == nil && !seen.HasReads() && len(seen.Acks) == 0 {
		return nil
	}
	trying, cancel := cm.untilDrained(ctx, cmp.Or(seen.Began, time.Now()).Add(updateRetryTimeout))
	defer cancel()
	release, tries := func() {}, 0
	var err error
	for attempt := range cm.core.Attempts(trying) {
		tries++
		err = cm.tryCommit(trying, batches, seen, offsets)
		release()
		release = func() {}
		blindWriteBlocked := errors.Is(err, storetype.ErrRowChanged) && !seen.CallerRetries && !seen.HasReads()
		if blindWriteBlocked {
			// Another transaction has locked a row. Nothing was read, so the same batches stay valid, and the caller's
			// function need not run again. The next attempt holds the turn for the rows.
			var ended error
			release, ended = cm.awaitWriteTurn(trying, batches, tries)
			if ended == nil {
				attempt.SkipBackoff()
				continue
			}
			return fmt.Errorf("%d attempts found a row locked by another transaction: %w", tries, cmp.Or(ctx.Err(), err))
		}
		// An unknown outcome may wrap a transient error, but a retry could store the update twice.
		mayRetry := err != nil && !errors.Is(err, engine.ErrOutcomeUnknown) && isTransientUpdateError(err)
		if !mayRetry {
			return cm.orClosed(err)
		}
		if failed := cm.core.Store.Failure(); failed != nil { // a failed node may never learn of the leader
			return failed
		}
	}

	if cm.core.Host.Draining().Err() != nil {
		return engine.ErrClosed
	}
	return engine.Interrupted(context.Cause(trying), err)
}

// untilDrained returns a context that also ends at a deadline, and when the closing Log stops waiting for its calls.
func (cm *Committer) untilDrained(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	stop := context.AfterFunc(cm.core.Host.Draining(), cancel)
	return ctx, func() { stop(); cancel() }
}

// orClosed names Close as the cause of an unknown outcome, once the Log is closing.
func (cm *Committer) orClosed(err error) error {
	if errors.Is(err, engine.ErrOutcomeUnknown) && cm.core.Host.Draining().Err() != nil {
		return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, engine.ErrClosed)
	}
	return err
}

// tryCommit is one attempt of Commit.
func (cm *Committer) tryCommit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) error {
	acks := seen.Acks
	onlyReadRows := len(batches)+len(acks)+len(seen.Ranges)+len(seen.Lasts) == 0 && offsets == nil
	if onlyReadRows { // a second read can confirm them without a write to Raft
		decided, err := cm.tables.confirmRows(ctx, seen)
		if decided {
			return err
		}
	}
	only, unlocked := cm.ConditionsOf(batches, seen)
	nothingToStoreOrLock := len(batches)+len(only)+len(acks) == 0 && offsets == nil
	if nothingToStoreOrLock {
		return cm.tables.validateAll(ctx, unlocked, recordbatch.NoProducerID)
	}
	if err := unlocked.checkLocally(); err != nil {
		return err
	}
	if err := cm.enableConditions(ctx, batches); err != nil {
		return err
	}
	release, err := cm.extendTurn(batches)
	if err != nil {
		return err
	}
	defer release()
	err = cm.commitInOnePhase(ctx, onephase.Update{Batches: batches, Reads: only, Acks: acks, Offsets: offsets}, unlocked)
	if !errors.Is(err, onephase.ErrDeclined) {
		return err
	}
	return cm.commitInTransaction(ctx, batches, only, unlocked, acks, offsets)
}

// commitInOnePhase commits an update as one Raft entry, or returns onephase.ErrDeclined.
func (cm *Committer) commitInOnePhase(ctx context.Context, u onephase.Update, unlocked validations) (err error) {
	if len(unlocked) > 0 {
		u.Reads = maps.Clone(u.Reads) // a declined update needs the original for its transaction
	}
	for p, v := range unlocked {
		u.Scanned = u.Scanned || v.Ranges != nil
		// One entry has no separate validation, so the expected last record becomes a condition of the commit.
		batchHasCondition := slices.ContainsFunc(u.Batches, func(a *engine.Append) bool { return a.To == p.Handle() })
		if !batchHasCondition {
			with := *cmp.Or(u.Reads[p], new(storetype.UpdateConditions))
			with.Last, u.Reads[p] = v.Last, &with
		}
	}
	if u.Offsets != nil {
		u.OffsetsIn, err = cm.groups.GroupPartition(ctx, u.Offsets.Group)
		if err != nil {
			return err
		}
	}
	if err := cm.onePhase.Commit(ctx, &u); err != nil {
		return err
	}
	cm.onePhaseCommits.Add(1)
	cm.awaitOnePhase(ctx, u.Batches)
	return nil
}

// awaitOnePhase is awaitUpdate for a one-phase commit.
func (cm *Committer) awaitOnePhase(ctx context.Context, batches []*engine.Append) {
	cm.awaitUpdate(ctx, batches, func(stored *store.Partition, at base.Offset) bool { return stored.HighWatermark() > at })
}

// commitInTransaction commits an update as a Kafka transaction.
func (cm *Committer) commitInTransaction(ctx context.Context, batches []*engine.Append, only map[*core.Partition]*storetype.UpdateConditions, unlocked validations, acks []engine.Acks, offsets *coordinator.CommitRequest) error {
	to, err := cm.partitionsOf(ctx, batches, only, acks, offsets)
	if err != nil {
		return err
	}
	if err := cm.reachIfHung(ctx, to, unlocked); err != nil {
		return err
	}
	u, err := cm.take(ctx)
	if err != nil {
		return err
	}
	partitions := make([]base.TopicPartition, len(to))
	for i, p := range to {
		partitions[i] = base.TopicPartition{Topic: p.Topic.Name, Partition: p.Number}
	}
	p, err := cm.begin(ctx, u, partitions)
	if err != nil {
		cm.put(u)
		return err
	}
	err = cm.storeAll(ctx, u, p, batches, only, acks, offsets)
	if err == nil {
		// Only now, so that of two updates that write in each other's ranges, at least one sees the other's write.
		err = cm.tables.validateAll(ctx, unlocked, p.ID)
	}
	if err != nil {
		cm.abortUpdate(ctx, u, p)
		return err
	}
	err = cm.end(ctx, u, p, true)
	switch {
	case isAborted(err): // the transaction timed out before the commit
		defer cm.put(u)
		return fmt.Errorf("transaction timed out after %v: %w", u.timeout, err)
	case err != nil:
		// Unless the commit was stored, the rows would stay locked until the transaction times out. If it was,
		// the coordinator rejects the abort.
		cm.abortUpdate(ctx, u, p)
		return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, err)
	}
	cm.put(u)
	cm.twoPhaseCommits.Add(1)
	cm.awaitUpdate(ctx, batches, func(stored *store.Partition, at base.Offset) bool {
		open, ended := stored.Transaction(p.ID)
		return open < 0 && ended > at && stored.HighWatermark() > ended
	})
	return nil
}

// ConditionsOf attaches to each batch the update's read set in that partition. It returns the read
// sets to lock in the partitions that were only read, and the reads that take no locks. Unless the
// leaders can validate its key ranges, a partition that was scanned is locked as a whole.
func (cm *Committer) ConditionsOf(batches []*engine.Append, seen engine.Seen) (only map[*core.Partition]*storetype.UpdateConditions, unlocked validations) {
	only, unlocked = make(map[*core.Partition]*storetype.UpdateConditions), make(validations)
	of := func(in engine.Partition) *storetype.UpdateConditions {
		p := core.PartitionOf(in)
		if only[p] == nil {
			only[p] = new(storetype.UpdateConditions)
		}
		return only[p]
	}
	for _, r := range seen.Rows {
		u := of(r.In)
		u.Rows = append(u.Rows, storetype.RowCondition{Key: r.Key, Offset: r.Offset})
	}
	for _, r := range seen.Ranges {
		if fitsValidation(r.Keys) {
			unlocked[core.PartitionOf(r.In)] = store.Validation{Ranges: &r.RangeCondition}
			continue
		}
		u := of(r.In)
		u.Ranges, u.Newest = true, r.Newest
	}
	for _, r := range seen.Lasts {
		if slices.ContainsFunc(batches, func(a *engine.Append) bool { return a.To == r.In }) {
			of(r.In).Last = &r.LastRecord
			// The batch does not lock the partition. Another update may append after it, and then miss
			// a write of this update that is still on its way to another partition.
			touchesOnePartition := len(batches) == 1 && len(only) == 1 && len(unlocked) == 0 && len(seen.Lasts) == 1
			if touchesOnePartition {
				continue
			}
		}
		v := unlocked[core.PartitionOf(r.In)]
		v.Last = &r.LastRecord
		unlocked[core.PartitionOf(r.In)] = v
	}
	for _, a := range batches {
		to := core.PartitionOf(a.To)
		a.Update = only[to]
		if a.Update == nil && to.Topic.Rules().Table {
			a.Update = new(storetype.UpdateConditions) // so that the written rows are locked
		}
		delete(only, to)
	}
	return only, unlocked
}

// isTransientUpdateError reports whether a failed update may succeed in a new transaction.
func isTransientUpdateError(err error) bool {
	// A hold may be that of an earlier attempt, whose abort marker is not written yet.
	return isAborted(err) || isFenced(err) || errors.Is(err, queue.ErrHeld) || engine.IsRetriable(err) || core.IsInterruption(err) ||
		errors.Is(err, txn.ErrNotAvailable) || errors.Is(err, txn.ErrNotCoordinator) ||
		errors.Is(err, coordinator.ErrNotAvailable) || errors.Is(err, coordinator.ErrNotCoordinator)
}

// isFenced reports whether a partition rejected the producer because its transaction has ended.
func isFenced(err error) bool {
	return errors.Is(err, storetype.ErrInvalidProducerEpoch) || errors.Is(err, storetype.ErrInvalidTransactionState) ||
		errors.Is(err, kerr.InvalidTxnState) || errors.Is(err, kerr.TransactionAbortable) || errors.Is(err, kerr.InvalidProducerEpoch) ||
		errors.Is(err, coordinator.ErrProducerEpoch) || errors.Is(err, coordinator.ErrTransactionEnded)
}

// partitionsOf returns the partitions in an Update's transaction. One with both records and
// acknowledgements is repeated; see coordinators.AdmitRequest.
func (cm *Committer) partitionsOf(ctx context.Context, batches []*engine.Append, only map[*core.Partition]*storetype.UpdateConditions, acks []engine.Acks, offsets *coordinator.CommitRequest) ([]*core.Partition, error) {
	to := slices.Collect(maps.Keys(only))
	for _, a := range batches {
		to = append(to, core.PartitionOf(a.To))
	}
	for _, a := range acks {
		to = append(to, core.PartitionOf(a.In))
	}
	for _, to := range to {
		if to.Topic.Deleted() {
			return nil, engine.WithTopic(to.Topic.Name, engine.ErrTopicDeleted)
		}
	}
	if offsets != nil {
		p, err := cm.groups.GroupPartition(ctx, offsets.Group)
		if err != nil {
			return nil, err
		}
		to = append(to, p)
	}
	return to, nil
}

// reachIfHung waits until the leaders of a transaction respond, if this node's disk hangs. Its metadata is then
// stale, so it may never find a leader that has moved, and each attempt would lock the other rows until it times out.
func (cm *Committer) reachIfHung(ctx context.Context, to []*core.Partition, unlocked validations) error {
	if cm.core.May(cm.core.Self, eligibility.TrustItsMetadata) {
		return nil
	}
	for _, p := range slices.AppendSeq(slices.Clone(to), maps.Keys(unlocked)) {
		if _, _, err := p.LeaderBounds(ctx); err != nil {
			return err
		}
	}
	return nil
}

// storeAll writes an Update's batches, locks, holds and offsets within its transaction. It returns the
// first permanent error, or else a transient one.
func (cm *Committer) storeAll(ctx context.Context, u *updater, p txn.Producer, batches []*engine.Append, only map[*core.Partition]*storetype.UpdateConditions, acks []engine.Acks, offsets *coordinator.CommitRequest) (err error) {
	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	errs := make([]error, 1+len(batches)+len(only)+len(acks))
	var all sync.WaitGroup
	work := func(i int, do func() error) {
		errs[i] = do()
		if errs[i] != nil && !isTransientUpdateError(errs[i]) {
			cancel() // permanent, so the other results do not matter
		}
	}
	for i, a := range batches {
		all.Go(func() { work(1+i, func() error { return cm.storeBatch(ctx, u.id, p, a) }) })
	}
	next := 1 + len(batches)
	for in, conditions := range only {
		i := next
		next++
		all.Go(func() {
			work(i, func() error {
				return cm.lock(ctx, in, lockRequest{Producer: p.ID, Epoch: p.Epoch, Conditions: conditions.AppendTo(nil)})
			})
		})
	}
	for i, a := range acks {
		all.Go(func() {
			work(next+i, func() error {
				_, err := cm.queues.Leader(core.PartitionOf(a.In), a.Group).Hold(ctx, a.Member, queue.Owner{ProducerID: p.ID, Epoch: p.Epoch}, a.List)
				return err
			})
		})
	}
	if offsets != nil {
		work(0, func() error { return cm.groups.CommitInUpdate(ctx, u.id, p, offsets) })
	}
	all.Wait()
	for _, e := range errs {
		if e != nil && (err == nil || isTransientUpdateError(err)) { // permanent errors take precedence
			err = e
		}
	}
	return err
}

// storeBatch sends a transactional batch to its partition leader, retrying across leader changes.
func (cm *Committer) storeBatch(ctx context.Context, id string, p txn.Producer, a *engine.Append) error {
	recordbatch.SetProducer(a.Batch, p.ID, p.Epoch, 0) // each transaction has its own epoch
	recordbatch.SetTransactional(a.Batch)
	recordbatch.Reseal(a.Batch)
	header, err := recordbatch.ParseHeader(a.Batch)
	if err != nil {
		return err
	}
	a.Header, a.NewEpoch = header, true
	to := core.PartitionOf(a.To)
	// A leader recognizes a repeated batch by its producer and sequence, and stores it once.
	a.Err = to.ReachLeader(ctx, core.Request{Until: core.Drained}, func(ctx context.Context, at routing.Leadership) error {
		return cm.tryBatch(ctx, at, id, a)
	})
	return a.Err
}

// tryBatch is one attempt of storeBatch.
func (cm *Committer) tryBatch(ctx context.Context, at routing.Leadership, id string, a *engine.Append) error {
	to := core.PartitionOf(a.To)
	for {
		if stored := to.Here(); stored != nil && at.Node == cm.core.Self {
			_, a.Ended = stored.Transaction(a.Header.ProducerID)
		}
		err := cm.appender.AppendTransactional(ctx, at, id, a)
		switch {
		case errors.Is(err, kerr.TransactionAbortable): // how another node reports a conflict
			return fmt.Errorf("%w: %v", storetype.ErrRowChanged, err) // %v, so that the error is not retriable
		case errors.Is(err, storetype.ErrPartitionDropped):
			return engine.WithTopic(to.Topic.Name, engine.ErrTopicDeleted)
		case !errors.Is(err, storetype.ErrTransactionEnded):
			return err
		}
		// The marker of the producer's previous transaction was applied after Ended was read above.
		if err := cm.core.Barrier(ctx, at.Shard); err != nil {
			return err
		}
	}
}

// awaitUpdate waits up to settleTimeout until the local replicas show a committed update: until visible is true
// for each of them and the base offset of its batch.
func (cm *Committer) awaitUpdate(ctx context.Context, batches []*engine.Append, visible func(stored *store.Partition, at base.Offset) bool) {
	var changed chan struct{}
	for _, a := range batches {
		p := core.PartitionOf(a.To)
		stored := p.Here()
		if stored == nil || p.Bypassed() || visible(stored, a.BaseOffset) {
			continue
		}
		if changed == nil {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, cm.core.Pace().Stretch(settleTimeout))
			defer cancel()
			changed = make(chan struct{}, 1)
		}
		// The leader has acknowledged the update, but this follower may not have applied it. The caller's next
		// update would read the old row here, and conflict.
		stored.Watch(changed)
		for ctx.Err() == nil && cm.core.Failing.Err() == nil && !stored.Dropped() && !visible(stored, a.BaseOffset) {
			select {
			case <-changed:
			case <-cm.core.Failing.Done(): // the replica has stopped, and the caller may hold a turn
			case <-ctx.Done():
			}
		}
		stored.Unwatch(changed)
	}
}

// HoldCommits implements engine.Committer.
func (cm *Committer) HoldCommits(ctx context.Context, on bool) error {
	cm.leader.Hold(on)
	return engine.HoldTransactions(ctx, cm.core.Host, on)
}

// LastUpdate implements engine.Committer.
func (cm *Committer) LastUpdate() string { return cm.leader.Mark() }

// CollectMetrics fills in the metrics of commits.
func (cm *Committer) CollectMetrics(m *engine.ClusterMetrics) {
	m.OnePhaseCommits, m.TwoPhaseCommits = cm.onePhaseCommits.Load(), cm.twoPhaseCommits.Load()
}

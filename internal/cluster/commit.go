package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// In a cluster, an Update is an ordinary Kafka transaction with a producer owned by the node. Its
// partitions are added, then their leaders store the batches concurrently while the group
// coordinator stores the offsets, and the leaders of acknowledged jobs store holds. If all succeed the
// transaction is committed, otherwise aborted. A transient failure, such as a partition without a
// leader, is retried in a new transaction. The outcome is unknown only if the response to the commit
// is lost.

// updateRetryTimeout is how long an Update is retried while nodes that it needs are unreachable
// (delivery.timeout.ms).
const updateRetryTimeout = 2 * time.Minute

// CheckCommit implements engine.Committer.
func (c *Node) CheckCommit(ctx context.Context) error { return c.allowUpdates(ctx) }

// Commit implements engine.Committer.
func (c *Node) Commit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	if len(batches) == 0 && offsets == nil && !seen.HasReads() && len(seen.Acks) == 0 {
		return nil, nil
	}
	trying, cancel := context.WithTimeout(ctx, updateRetryTimeout)
	defer cancel()
	defer context.AfterFunc(c.host.Draining(), cancel)()
	pause := base.NewBackoff(c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax)
	release := func() {}
	for tries := 1; ; tries++ {
		changed := c.leaders.Next()
		results, err := c.updates.tryCommit(trying, batches, seen, offsets)
		release()
		release = func() {}
		if errors.Is(err, store.ErrRowChanged) && !seen.CallerRetries && !seen.HasReads() {
			// A row is locked. Nothing was read, so the same batches stay valid.
			var ended error
			if release, ended = c.awaitWriteTurn(trying, batches, tries); ended == nil {
				continue
			}
			return nil, fmt.Errorf("%d attempts found a row locked by another transaction: %w", tries, cmp.Or(ctx.Err(), err))
		}
		if errors.Is(err, engine.ErrOutcomeUnknown) && c.host.Draining().Err() != nil {
			return nil, fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, engine.ErrClosed)
		}
		if err == nil || errors.Is(err, engine.ErrOutcomeUnknown) || !isTransientUpdateError(err) {
			return results, err
		}
		if failed := c.store.Failure(); failed != nil { // a failed node leads nothing and can reach no peer
			return nil, failed
		}
		if pause.Wait(trying, changed) == nil {
			continue
		}
		if c.host.Draining().Err() != nil {
			return nil, engine.ErrClosed
		}
		return nil, errors.Join(context.Cause(ctx), err)
	}
}

// tryCommit is one attempt of Commit, in one transaction.
func (cm *committer) tryCommit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	acks := seen.Acks
	if len(batches)+len(acks)+len(seen.Ranges)+len(seen.Lasts) == 0 && offsets == nil {
		if decided, err := cm.c.confirmRows(ctx, seen); decided {
			return nil, err
		}
	}
	only, unlocked := cm.c.conditionsOf(batches, seen)
	if len(batches)+len(only)+len(acks) == 0 && offsets == nil { // needs no transaction
		return nil, unlocked.check(ctx, recordbatch.NoProducerID)
	}
	if err := unlocked.checkLocally(); err != nil {
		return nil, err
	}
	if err := cm.c.enableConditions(ctx, batches); err != nil {
		return nil, err
	}
	release, err := cm.c.extendTurn(batches)
	if err != nil {
		return nil, err
	}
	defer release()
	u, err := cm.take(ctx)
	if err != nil {
		return nil, err
	}
	partitions, err := cm.partitionsOf(ctx, batches, only, acks, offsets)
	var p txn.Producer
	if err == nil {
		p, err = cm.begin(ctx, u, partitions)
	}
	if err != nil {
		cm.put(u)
		return nil, err
	}
	results, err := cm.storeAll(ctx, u, p, batches, only, acks, offsets)
	if err == nil {
		err = unlocked.check(ctx, p.ID)
	}
	if err != nil {
		cm.abortUpdate(ctx, u, p)
		return nil, err
	}
	err = cm.end(ctx, u, p, true)
	cm.put(u)
	switch {
	case isAborted(err): // the transaction timed out before the commit
		return nil, fmt.Errorf("transaction timed out after %v: %w", updateTimeout, err)
	case err != nil:
		return nil, fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, err)
	}
	cm.awaitUpdate(ctx, p.ID, batches)
	return results, nil
}

// conditionsOf attaches to each batch the update's read set in that partition. It returns the read
// sets to lock in the partitions that were only read, and the reads that take no locks. Unless the
// leaders can validate its key ranges, a partition that was scanned is locked as a whole.
func (c *Node) conditionsOf(batches []*engine.Append, seen engine.Seen) (only map[*Partition]*store.UpdateConditions, unlocked validations) {
	only, unlocked = make(map[*Partition]*store.UpdateConditions), make(validations)
	of := func(in engine.Partition) *store.UpdateConditions {
		p := in.(*Partition)
		if only[p] == nil {
			only[p] = new(store.UpdateConditions)
		}
		return only[p]
	}
	for _, r := range seen.Rows {
		u := of(r.In)
		u.Rows = append(u.Rows, store.RowCondition{Key: r.Key, Offset: r.Offset})
	}
	validates := len(seen.Ranges) > 0 && c.checkConditions() == nil
	for _, r := range seen.Ranges {
		if validates && fitsValidation(r.Keys) {
			unlocked[r.In.(*Partition)] = store.Validation{Ranges: &r.RangeCondition}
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
			if len(batches) == 1 && len(only) == 1 && len(unlocked) == 0 && len(seen.Lasts) == 1 {
				continue
			}
		}
		v := unlocked[r.In.(*Partition)]
		v.Last = &r.LastRecord
		unlocked[r.In.(*Partition)] = v
	}
	for _, a := range batches {
		to := a.To.(*Partition)
		if a.Update = only[to]; a.Update == nil && to.topic.state.Load().rules.Table {
			a.Update = new(store.UpdateConditions) // so that the written rows are locked
		}
		delete(only, to)
	}
	return only, unlocked
}

// isTransientUpdateError reports whether a failed update may succeed in a new transaction.
func isTransientUpdateError(err error) bool {
	// A hold may be that of an earlier attempt, whose abort marker is not written yet.
	return isAborted(err) || isFenced(err) || errors.Is(err, queue.ErrHeld) || engine.IsRetriable(err) || isInterruption(err) ||
		errors.Is(err, txn.ErrNotAvailable) || errors.Is(err, txn.ErrNotCoordinator) ||
		errors.Is(err, coordinator.ErrNotAvailable) || errors.Is(err, coordinator.ErrNotCoordinator)
}

// isFenced reports whether a partition rejected the producer because its transaction has ended.
func isFenced(err error) bool {
	return errors.Is(err, store.ErrInvalidProducerEpoch) || errors.Is(err, store.ErrInvalidTransactionState) ||
		errors.Is(err, kerr.InvalidTxnState) || errors.Is(err, kerr.TransactionAbortable) || errors.Is(err, kerr.InvalidProducerEpoch) ||
		errors.Is(err, coordinator.ErrProducerEpoch) || errors.Is(err, coordinator.ErrTransactionEnded)
}

// partitionsOf returns the partitions in an Update's transaction. One with both records and
// acknowledgements is repeated; see admitRequest.
func (cm *committer) partitionsOf(ctx context.Context, batches []*engine.Append, only map[*Partition]*store.UpdateConditions, acks []engine.Acks, offsets *coordinator.CommitRequest) ([]base.TopicPartition, error) {
	var list []base.TopicPartition
	to := slices.Collect(maps.Keys(only))
	for _, a := range batches {
		to = append(to, a.To.(*Partition))
	}
	for _, a := range acks {
		to = append(to, a.In.(*Partition))
	}
	for _, to := range to {
		if to.topic.deleted.Load() {
			return nil, engine.WithTopic(to.topic.name, engine.ErrTopicDeleted)
		}
		list = append(list, base.TopicPartition{Topic: to.topic.name, Partition: to.number})
	}
	if offsets != nil {
		p, err := cm.c.groupPartition(ctx, offsets.Group)
		if err != nil {
			return nil, err
		}
		list = append(list, base.TopicPartition{Topic: p.topic.name, Partition: p.number})
	}
	return list, nil
}

// storeAll writes an Update's batches, locks, holds and offsets within its transaction. It returns the
// first permanent error, or else a transient one.
func (cm *committer) storeAll(ctx context.Context, u *updater, p txn.Producer, batches []*engine.Append, only map[*Partition]*store.UpdateConditions, acks []engine.Acks, offsets *coordinator.CommitRequest) (results []coordinator.PartitionResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, updateTimeout)
	defer cancel()
	errs := make([]error, 1+len(batches)+len(only)+len(acks))
	var all sync.WaitGroup
	work := func(i int, do func() error) {
		if errs[i] = do(); errs[i] != nil && !isTransientUpdateError(errs[i]) {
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
				return in.lock(ctx, lockRequest{Producer: p.ID, Epoch: p.Epoch, Conditions: conditions.AppendTo(nil)})
			})
		})
	}
	for i, a := range acks {
		all.Go(func() {
			work(next+i, func() error {
				_, err := shareLeader{a.In.(*Partition), a.Group}.Hold(ctx, a.Member, queue.Owner{ProducerID: p.ID, Epoch: p.Epoch}, a.List)
				return err
			})
		})
	}
	if offsets != nil {
		work(0, func() (err error) {
			results, err = groups{cm.c}.commitInUpdate(ctx, u.id, p, offsets)
			return err
		})
	}
	all.Wait()
	for _, e := range errs {
		if e != nil && (err == nil || isTransientUpdateError(err)) { // permanent errors take precedence
			err = e
		}
	}
	return results, err
}

// storeBatch sends a transactional batch to its partition leader, retrying across leader changes.
func (cm *committer) storeBatch(ctx context.Context, id string, p txn.Producer, a *engine.Append) error {
	recordbatch.SetProducer(a.Batch, p.ID, p.Epoch, 0) // each transaction has its own epoch
	recordbatch.SetTransactional(a.Batch)
	recordbatch.Reseal(a.Batch)
	var err error
	if a.Header, err = recordbatch.ParseHeader(a.Batch); err != nil {
		return err
	}
	a.NewEpoch = true
	to := a.To.(*Partition)
	pause := base.NewBackoff(cm.c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax)
	for {
		changed := cm.c.leaders.Next()
		s := sentAppend{a: a, to: to, at: cm.c.leaderOf(to), transaction: id}
		if s.at.Node == cm.c.self {
			if stored := cm.c.stored(to); stored != nil {
				_, a.Ended = stored.Transaction(p.ID)
			}
		}
		if a.Err = cm.c.send(ctx, &s); a.Err == nil {
			cm.c.await(ctx, &s)
		}
		switch {
		case a.Err == nil:
			return nil
		case errors.Is(a.Err, kerr.TransactionAbortable):
			return fmt.Errorf("%w: %v", store.ErrRowChanged, a.Err) // %v, so that the error is not retriable
		case errors.Is(a.Err, store.ErrPartitionDropped):
			return engine.WithTopic(to.topic.name, engine.ErrTopicDeleted)
		case errors.Is(a.Err, store.ErrTransactionEnded): // the local replica was behind when Ended was read
			if err := cm.c.barrier(ctx, s.at.Shard); err == nil {
				continue
			}
		case !engine.IsRetriable(a.Err):
			return a.Err
		}
		if ended := pause.Wait(ctx, changed); ended != nil {
			return &engine.LeaderError{Topic: to.topic.name, Partition: to.number, Rule: "did not confirm its batch in time, so the transaction did not commit", Err: cmp.Or(a.Err, ended)}
		}
	}
}

// awaitUpdate waits up to settleTimeout until a committed update is visible in the local replicas.
func (cm *committer) awaitUpdate(ctx context.Context, producer int64, batches []*engine.Append) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	changed := make(chan struct{}, 1)
	for _, a := range batches {
		stored := cm.c.stored(a.To.(*Partition))
		if stored == nil {
			continue
		}
		stored.Watch(changed)
		for !stored.Leaving() {
			open, ended := stored.Transaction(producer)
			if open < 0 && ended > a.BaseOffset && stored.HighWatermark() > ended {
				break
			}
			select {
			case <-changed:
				continue
			case <-ctx.Done():
			}
			break
		}
		stored.Unwatch(changed)
	}
}

// commitInUpdate commits group offsets within a transaction, all or none. An offset of a deleted
// topic is skipped, which its result reports.
func (g groups) commitInUpdate(ctx context.Context, id string, p txn.Producer, all *coordinator.CommitRequest) (results []coordinator.PartitionResult, err error) {
	for part := range coordinator.CommitParts(all.Group, all.Offsets) {
		req := *all
		req.Offsets = part
		var done []coordinator.PartitionResult
		err = g.do(ctx, req.Group, func(ctx context.Context, coord *coordinator.Coordinator) error {
			done, err = g.commitPendingHere(ctx, coord, p, req)
			return err
		}, func(ctx context.Context, node base.NodeID) error {
			done, err = g.commitPendingAt(ctx, node, peer.Transaction{TransactionalID: id, ProducerID: p.ID, Epoch: p.Epoch}, req)
			return err
		})
		if errors.Is(err, coordinator.ErrIllegalGeneration) { // how transactional producers see a stale member epoch
			err = &coordinator.MemberError{Group: req.Group, Epoch: req.Epoch, Current: -1, Err: coordinator.ErrStaleMemberEpoch}
		}
		if err != nil {
			return nil, err
		}
		for _, r := range done {
			if r.Err != nil && !errors.Is(r.Err, coordinator.ErrUnknownTopicOrPartition) {
				return nil, r.Err
			}
		}
		results = append(results, done...)
	}
	return results, nil
}

func (g groups) commitPendingHere(ctx context.Context, coord *coordinator.Coordinator, p txn.Producer, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	in, err := g.c.groupPartition(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	stored := g.c.stored(in)
	if stored == nil {
		return nil, coordinator.ErrNotCoordinator
	}
	_, ended := stored.Transaction(p.ID)
	req.Producer = &coordinator.Producer{ID: p.ID, Epoch: p.Epoch, Ended: ended}
	return coord.CommitOffsets(ctx, req)
}

// commitPendingAt is commitAt within a transaction. TxnOffsetCommit carries no topic ids, so
// deleted topics are filtered out here.
func (g groups) commitPendingAt(ctx context.Context, node base.NodeID, t peer.Transaction, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	k := peer.CommitRequest{Group: req.Group, Epoch: req.Epoch, MemberID: req.Member, InstanceID: req.InstanceID}
	if req.Member == "" {
		k.Epoch = -1
	}
	results := make([]coordinator.PartitionResult, len(req.Offsets))
	var sent []int
	for i, o := range req.Offsets {
		results[i] = coordinator.PartitionResult{Topic: o.Topic, ID: o.ID, Partition: o.Partition}
		now := g.c.topic(o.Topic)
		if now == nil || o.ID != (coordinator.TopicID{}) && o.ID != coordinator.TopicID(now.id) {
			results[i].Err = &coordinator.OffsetError{Group: req.Group, Topic: o.Topic, Partition: o.Partition, Detail: "topic was deleted", Err: coordinator.ErrUnknownTopicOrPartition}
			continue
		}
		if results[i].Err = o.CheckOffset(req.Group); results[i].Err != nil {
			return results, nil
		}
		sent = append(sent, i)
		k.Offsets = append(k.Offsets, peer.CommitOffset{PartitionRef: peer.PartitionRef{Topic: o.Topic, Partition: o.Partition},
			Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata})
	}
	if len(sent) == 0 {
		return results, nil
	}
	errs, err := g.c.peers.TxnOffsetCommit(ctx, node, t, k)
	if err != nil {
		return nil, err
	}
	for j, i := range sent {
		if errs[j] == nil {
			continue
		}
		err := groupErrorOf(req.Group, errs[j])
		if !errors.Is(err, coordinator.ErrUnknownTopicOrPartition) {
			return nil, err // any other error fails the whole commit
		}
		results[i].Err = &coordinator.OffsetError{Group: req.Group, Topic: req.Offsets[i].Topic, Partition: req.Offsets[i].Partition, Err: err}
	}
	return results, nil
}

package leat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/statelog"
)

// reconcile does the work pending between records: it reports errors, revokes partitions and takes
// over new ones. The caller holds g.pollLock, so reconcile and the callbacks never run
// concurrently.
func (g *ConsumerGroup) reconcile(ctx context.Context) error {
	g.mu.Lock()
	if g.state == memberOut {
		g.state = memberJoining
		g.triggerHeartbeat()
	}
	g.mu.Unlock()
	for g.pending.Swap(false) {
		again, err := g.reconcileOnce(ctx)
		if err == nil {
			g.reconcileFailure = statelog.Pace{}
			continue
		}
		g.pending.Store(true) // there may be more to do
		if panicked := (*panicError)(nil); !again || ctx.Err() != nil || errors.As(err, &panicked) || g.reconcileFailure.Failed(err, ErrTopicDeleted) {
			return err
		}
		if err := g.awaitRetry(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitRetry waits out the backoff of an error that has already been reported.
func (g *ConsumerGroup) awaitRetry(ctx context.Context) error {
	for {
		left := g.reconcileFailure.Delay()
		if left == 0 {
			return nil
		}
		if err := g.consumer.do.Sleep(ctx, left); err != nil {
			return err
		}
		g.mu.Lock()
		closing := g.closing
		g.mu.Unlock()
		if closing {
			return ErrClosed
		}
	}
}

// reconcileOnce runs one round of reconcile. again reports that an immediate retry may fail with
// the same error.
func (g *ConsumerGroup) reconcileOnce(ctx context.Context) (again bool, _ error) {
	g.mu.Lock()
	switch {
	case g.closing:
		g.mu.Unlock()
		return false, ErrClosed
	case g.state == memberLost:
		lost, unreported := g.lost, g.unreportedLost
		g.state, g.unreportedLost = memberOut, nil
		g.mu.Unlock()
		if err := g.call(ctx, "OnLost", g.cfg.onLost, unreported); err != nil {
			return false, errors.Join(lost, err)
		}
		return false, lost
	case g.pendingErr != nil:
		err := g.pendingErr
		g.pendingErr = nil
		g.mu.Unlock()
		return false, err
	}
	revoke := sortedPartitions(g.owned, func(o *ownedPartition) bool { return !g.targetsLocked(o.tp, o.topicID) })
	g.mu.Unlock()
	if err := g.revoke(ctx, revoke); err != nil {
		return true, err
	}
	return true, g.take(ctx)
}

// call runs a rebalance callback and converts a panic into an error.
func (g *ConsumerGroup) call(ctx context.Context, name string, fn partitionsCallback, tps []TopicPartition) (err error) {
	if fn == nil || len(tps) == 0 {
		return nil
	}
	defer g.log.callouts.Enter(g)()
	defer func() {
		if v := recover(); v != nil {
			err = &panicError{callback: name, value: v}
		}
	}()
	fn(ctx, slices.Clone(tps))
	return nil
}

// panicError is a recovered panic of a callback. It is reported once.
type panicError struct {
	callback string
	value    any
	stack    []byte // set for Update and Process functions; nil for other callbacks, which are short
}

// Error implements error.
func (e *panicError) Error() string {
	text := fmt.Sprintf("leat: %s function panicked: %v", e.callback, e.value)
	if e.stack != nil {
		text += "\n\n" + string(bytes.TrimSpace(e.stack))
	}
	return text
}

// revoke calls OnRevoked, commits the marks, stops reading the partitions and acknowledges the
// revocation. After a failure, the next call resumes where it stopped.
func (g *ConsumerGroup) revoke(ctx context.Context, tps []TopicPartition) error {
	if len(tps) == 0 {
		return nil
	}
	var revoking []TopicPartition
	g.mu.Lock()
	for _, tp := range tps {
		if o := g.owned[tp]; o != nil && !o.revoking {
			o.revoking = true
			revoking = append(revoking, tp)
		}
	}
	g.mu.Unlock()
	panicked := g.call(ctx, "OnRevoked", g.cfg.onRevoked, revoking)

	// Callbacks get the caller's context, which outlives them; only the requests are bounded.
	bounded, done := g.whileOpen(ctx)
	err := g.lockRequests(bounded)
	if err == nil {
		defer g.unlockRequests()
		err = g.sendCommit(bounded, g.dirty(tps))
	}
	if err = done(err); err != nil && !errors.Is(err, ErrMemberLost) {
		return errors.Join(panicked, err)
	}
	g.consumer.do.Unassign(internalPartitions(tps)...)
	g.mu.Lock()
	for _, tp := range tps {
		delete(g.owned, tp)
	}
	g.marked = nil
	g.mu.Unlock()
	g.log.groups.revoked.Add(int64(len(tps)))
	g.triggerHeartbeat()
	return panicked
}

// take starts reading the newly assigned partitions.
func (g *ConsumerGroup) take(ctx context.Context) error {
	g.mu.Lock()
	missing := make(map[TopicPartition]*ownedPartition)
	grants := make(map[TopicPartition]grant)
	for tp, to := range g.target {
		if g.owned[tp] == nil {
			missing[tp], grants[tp] = &ownedPartition{tp: tp, topicID: to.topicID}, to
		}
	}
	g.mu.Unlock()
	if len(missing) == 0 {
		return nil
	}
	tps := sortedPartitions(missing, func(*ownedPartition) bool { return true })
	bounded, done := g.whileOpen(ctx)
	committed, unstable, err := g.committedForMember(bounded, tps)
	if isLoss(err) || errors.Is(err, coordinator.ErrStaleMemberEpoch) {
		// The member was removed or missed an epoch bump. Send a heartbeat and retry.
		err := g.heartbeat(bounded)
		g.pending.Store(true)
		return g.log.mapGroupError(done(err))
	}
	if err != nil {
		return done(g.log.mapGroupError(err))
	}
	var taken []TopicPartition
	for _, tp := range tps {
		if slices.Contains(unstable, tp) {
			continue
		}
		o := missing[tp]
		at, ok := committed[tp]
		var start Start
		if !ok {
			start = g.cfg.consumer.start
			if was := g.found[tp.Topic]; coordinator.TopicID(was.id) != o.topicID || int(tp.Partition) >= was.partitions {
				start = Earliest // all its records are newer than the member
			}
		}
		if err = g.takeOne(bounded, o, at.Offset, start); err != nil {
			if catalog.IsGone(err) && !g.knows(tp, o.topicID) {
				err = nil // the coordinator will revoke it
				continue
			}
			break
		}
		// The partition may have been revoked during the lookup. If it was also reassigned, another
		// member may have committed a later offset in between, so the next round fetches the offset
		// again.
		g.mu.Lock()
		keep := g.state == memberJoined && !g.closing && g.target[tp] == grants[tp]
		if keep {
			g.owned[tp] = o
			taken = append(taken, tp)
		}
		g.mu.Unlock()
		if !keep {
			g.consumer.do.Unassign(base.TopicPartition(tp))
		}
	}
	err = done(err)
	g.log.groups.assigned.Add(int64(len(taken)))
	return errors.Join(err, g.call(ctx, "OnAssigned", g.cfg.onAssigned, taken))
}

// takeOne starts reading a partition at the given offset or, if start is not nil, at the offset
// that start returns.
func (g *ConsumerGroup) takeOne(ctx context.Context, o *ownedPartition, at Offset, start Start) error {
	part, err := g.log.findPartition(o.tp)
	if err != nil {
		return err
	}
	if coordinator.TopicID(part.topic.ID()) != o.topicID {
		return topicError(o.tp.Topic, ErrTopicDeleted)
	}
	o.next, o.committed = at, at
	if start != nil {
		if at, err = start.on(g.log)(ctx, part.entry, !g.cfg.consumer.Uncommitted); err != nil {
			return err
		}
		o.next, o.committed = 0, 0
		if g.cfg.consumer.startGiven {
			// Commit the start offset: a later call of start could return a higher one and skip the
			// records in between.
			o.next, o.committed, o.epoch = at, -1, -1
		}
	}
	o.assigned, err = g.consumer.do.Assign(part.entry, at)
	return public(err)
}

// dropDeleted stops reading deleted topics. The coordinator revokes their partitions.
func (g *ConsumerGroup) dropDeleted() {
	g.consumer.do.UnassignDeleted()
}

// depart revokes all partitions and leaves the group. The caller holds g.pollLock.
func (g *ConsumerGroup) depart(ctx context.Context) error {
	g.mu.Lock()
	revoking := sortedPartitions(g.owned, func(o *ownedPartition) bool { return !o.revoking })
	for _, o := range g.owned {
		o.revoking = true
	}
	g.mu.Unlock()
	err := g.call(ctx, "OnRevoked", g.cfg.onRevoked, revoking)

	g.requestLock <- struct{}{} // released by its holder within groupCallTimeout; see whileOpen
	defer g.unlockRequests()
	bounded, cancel := context.WithTimeout(ctx, groupCallTimeout)
	defer cancel()
	err = errors.Join(err, g.sendCommit(bounded, g.dirty(nil)))
	g.consumer.do.Unassign(g.consumer.do.Assignment()...)
	g.mu.Lock()
	state, lost, unreported := g.state, g.lost, g.unreportedLost
	g.state, g.marked, g.pendingErr, g.unreportedLost = memberLeft, nil, nil, nil
	g.log.groups.revoked.Add(int64(len(g.owned)))
	g.membership.end(ErrClosed)
	clear(g.owned)
	g.mu.Unlock()
	switch state {
	case memberLost:
		err = errors.Join(err, g.call(ctx, "OnLost", g.cfg.onLost, unreported))
		if !errors.Is(err, ErrMemberLost) {
			err = errors.Join(lost, err)
		}
	case memberJoining, memberJoined:
		if left := g.sendLeave(bounded); left != nil && (errors.Is(left, ErrGroupNotAvailable) || bounded.Err() != nil) {
			// The coordinator removes the member when its session expires.
			g.log.cfg.Logger.Warn("leaving group failed", "group", g.group, "member", g.id, "err", left)
		} else {
			err = errors.Join(err, left)
		}
	}
	return err
}

// sortedPartitions returns the partitions that match pred, sorted.
func sortedPartitions(owned map[TopicPartition]*ownedPartition, pred func(*ownedPartition) bool) []TopicPartition {
	tps := make([]TopicPartition, 0, len(owned))
	for tp, o := range owned {
		if pred(o) {
			tps = append(tps, tp)
		}
	}
	return sorted(tps)
}

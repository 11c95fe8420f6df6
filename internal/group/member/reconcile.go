package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
)

// reconcile does the work pending between records: it reports errors, revokes partitions and takes
// over new ones. The caller holds m.pollLock, so reconcile and the callbacks never run
// concurrently.
func (m *Member) reconcile(ctx context.Context) error {
	m.mu.Lock()
	if m.state == stateOut {
		m.state = stateJoining
		m.triggerHeartbeat()
	}
	m.mu.Unlock()
	for m.pending.Swap(false) {
		again, err := m.attempt(ctx)
		if err == nil {
			m.reconcileFailure = statelog.Pace{}
			continue
		}
		m.pending.Store(true) // there may be more to do
		if panicked := (*goroutine.PanicError)(nil); !again || ctx.Err() != nil || errors.As(err, &panicked) || m.reconcileFailure.Failed(err, engine.ErrTopicDeleted) {
			return err
		}
		if err := m.awaitRetry(ctx); err != nil {
			return err
		}
	}
	return nil
}

// attempt calls reconcileOnce. Polls that are shorter than its requests would cancel them every time. If that happens
// although the coordinator responds, one attempt per heartbeat gets RequestTimeout.
func (m *Member) attempt(poll context.Context) (again bool, err error) {
	ctx := poll
	if end, ok := poll.Deadline(); m.overdue.Swap(false) && ok && time.Until(end) < RequestTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(poll), RequestTimeout)
		defer cancel()
		defer context.AfterFunc(poll, func() {
			if poll.Err() == context.Canceled { // only the deadline is extended
				cancel()
			}
		})()
		m.cutOff.Store(false)
	}
	again, err = m.reconcileOnce(ctx)
	m.cutOff.Store(err != nil && poll.Err() == context.DeadlineExceeded)
	if err == nil {
		m.overdue.Store(false)
	}
	return again, err
}

// awaitRetry waits out the backoff of an error that has already been reported.
func (m *Member) awaitRetry(ctx context.Context) error {
	for {
		left := m.reconcileFailure.Delay()
		if left == 0 {
			return nil
		}
		if err := m.consumer.Sleep(ctx, left); err != nil {
			return err
		}
		m.mu.Lock()
		closing := m.closing
		m.mu.Unlock()
		if closing {
			return engine.ErrClosed
		}
	}
}

// reconcileOnce makes one attempt to reconcile. again reports that an immediate retry may fail with
// the same error.
func (m *Member) reconcileOnce(ctx context.Context) (again bool, _ error) {
	m.mu.Lock()
	switch {
	case m.closing:
		m.mu.Unlock()
		return false, engine.ErrClosed
	case m.state == stateLost:
		lost, unreported := m.lost, m.unreportedLost
		m.state, m.unreportedLost = stateOut, nil
		m.mu.Unlock()
		if err := m.call(ctx, "OnLost", m.opts.OnLost, unreported); err != nil {
			return false, errors.Join(lost, err)
		}
		return false, lost
	case m.pendingErr != nil:
		err := m.pendingErr
		m.pendingErr = nil
		m.mu.Unlock()
		return false, err
	}
	revoke := sortedPartitions(m.owned, func(o *Partition) bool { return !m.targetsLocked(o.tp, o.topicID) })
	m.mu.Unlock()
	if err := m.revoke(ctx, revoke); err != nil {
		return true, err
	}
	return true, m.take(ctx)
}

// call runs a rebalance callback and converts a panic into an error.
func (m *Member) call(ctx context.Context, name string, fn Callback, tps []base.TopicPartition) (err error) {
	if fn == nil || len(tps) == 0 {
		return nil
	}
	defer m.env.Callouts.Enter(m)()
	defer func() {
		if v := recover(); v != nil {
			err = &goroutine.PanicError{Callback: name, Value: v}
		}
	}()
	fn(ctx, tps)
	return nil
}

// revoke calls OnRevoked, commits the marks, stops reading the partitions and acknowledges the
// revocation. After a failure, the next call resumes where it stopped.
func (m *Member) revoke(ctx context.Context, tps []base.TopicPartition) error {
	if len(tps) == 0 {
		return nil
	}
	var revoking []base.TopicPartition
	m.mu.Lock()
	for _, tp := range tps {
		if o := m.owned[tp]; o != nil && !o.revoking {
			o.revoking = true
			revoking = append(revoking, tp)
		}
	}
	m.mu.Unlock()
	panicked := m.call(ctx, "OnRevoked", m.opts.OnRevoked, revoking)

	// Callbacks get the caller's context, which outlives them; only the requests are bounded.
	bounded, done := m.whileOpen(engine.Persistent(ctx))
	err := m.lockRequests(bounded)
	if err == nil {
		defer m.unlockRequests()
		err = m.sendCommit(bounded, m.dirty(tps))
	}
	if err = done(err); err != nil && !errors.Is(err, ErrLost) {
		return errors.Join(panicked, err)
	}
	m.consumer.Unassign(tps...)
	m.mu.Lock()
	for _, tp := range tps {
		delete(m.owned, tp)
	}
	m.marked = nil
	m.mu.Unlock()
	m.env.Counters.Revoked.Add(int64(len(tps)))
	m.triggerHeartbeat()
	return panicked
}

// take starts reading the newly assigned partitions.
func (m *Member) take(ctx context.Context) error {
	m.mu.Lock()
	missing := make(map[base.TopicPartition]*Partition)
	grants := make(map[base.TopicPartition]grant)
	for tp, to := range m.target {
		if m.owned[tp] == nil {
			missing[tp], grants[tp] = &Partition{tp: tp, topicID: to.topicID}, to
		}
	}
	m.mu.Unlock()
	if len(missing) == 0 {
		return nil
	}
	tps := sortedPartitions(missing, func(*Partition) bool { return true })
	bounded, done := m.whileOpen(engine.Persistent(ctx))
	committed, unstable, err := m.committedForMember(bounded, tps)
	if isLoss(err) || errors.Is(err, coordinator.ErrStaleMemberEpoch) {
		// The member was removed or missed an epoch bump. Send a heartbeat and retry.
		err := m.heartbeat(bounded)
		m.pending.Store(true)
		return coordhost.MapError(done(err))
	}
	if err != nil {
		return done(coordhost.MapError(err))
	}
	tps = slices.DeleteFunc(tps, func(tp base.TopicPartition) bool { return slices.Contains(unstable, tp) })
	located := consume.Lookups(m.opts.Start, tps, func(tp base.TopicPartition) (func() error, error) {
		at, resumes := committed[tp]
		return m.locate(bounded, missing[tp], at, resumes)
	})
	var taken []base.TopicPartition
	for i, tp := range tps {
		o := missing[tp]
		var assign func() error
		if assign, err = located[i](); err == nil {
			err = assign()
		}
		if err != nil {
			if catalog.IsGone(err) && !m.knows(tp, o.topicID) {
				err = nil // the coordinator will revoke it
				continue
			}
			break
		}
		// The partition may have been revoked during the lookup. If it was also reassigned, another
		// member may have committed a later offset in between, so the next attempt fetches the offset
		// again.
		m.mu.Lock()
		keep := m.state == stateJoined && !m.closing && m.target[tp] == grants[tp]
		if keep {
			m.owned[tp] = o
			taken = append(taken, tp)
		}
		m.mu.Unlock()
		if !keep {
			m.consumer.Unassign(tp)
		}
	}
	err = done(err)
	m.env.Counters.Assigned.Add(int64(len(taken)))
	return errors.Join(err, m.call(ctx, "OnAssigned", m.opts.OnAssigned, taken))
}

// depart revokes all partitions and leaves the group. The caller holds m.pollLock.
func (m *Member) depart(ctx context.Context) error {
	m.mu.Lock()
	revoking := sortedPartitions(m.owned, func(o *Partition) bool { return !o.revoking })
	for _, o := range m.owned {
		o.revoking = true
	}
	m.mu.Unlock()
	err := m.call(ctx, "OnRevoked", m.opts.OnRevoked, revoking)

	m.requestLock <- struct{}{} // released by its holder within RequestTimeout; see whileOpen
	defer m.unlockRequests()
	bounded, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	uncommitted := m.sendCommit(bounded, m.dirty(nil))
	if cause := context.Cause(ctx); uncommitted != nil && errors.Is(cause, engine.ErrUnavailable) {
		uncommitted = fmt.Errorf("committing the marked offsets: %w", cause)
	}
	err = errors.Join(err, uncommitted)
	m.consumer.Unassign(m.consumer.Assignment()...)
	m.mu.Lock()
	state, lost, unreported := m.state, m.lost, m.unreportedLost
	m.state, m.marked, m.pendingErr, m.unreportedLost = stateLeft, nil, nil, nil
	m.env.Counters.Revoked.Add(int64(len(m.owned)))
	m.membership.end(engine.ErrClosed)
	clear(m.owned)
	m.mu.Unlock()
	switch state {
	case stateLost:
		if m.nodeSession > 0 { // its session at the coordinator may be longer
			m.leaveLater()
		}
		err = errors.Join(err, m.call(ctx, "OnLost", m.opts.OnLost, unreported))
		if !errors.Is(err, ErrLost) {
			err = errors.Join(lost, err)
		}
	case stateJoining, stateJoined:
		if left := m.sendLeave(bounded); left != nil && (errors.Is(left, coordinator.ErrNotAvailable) || bounded.Err() != nil) {
			m.leaveLater()
			m.env.Logger.Warn("leaving group failed", "group", m.group, "member", m.id, "err", left)
		} else {
			err = errors.Join(err, left)
		}
	}
	return err
}

// sortedPartitions returns the partitions that match pred, sorted.
func sortedPartitions(owned map[base.TopicPartition]*Partition, pred func(*Partition) bool) []base.TopicPartition {
	tps := make([]base.TopicPartition, 0, len(owned))
	for tp, o := range owned {
		if pred(o) {
			tps = append(tps, tp)
		}
	}
	slices.SortFunc(tps, base.TopicPartition.Compare)
	return tps
}

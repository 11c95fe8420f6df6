package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
)

const (
	// pollChecks is the number of checks for polling activity per max.poll.interval.ms.
	pollChecks = 8
	// retryMin is the initial backoff after a failed heartbeat. It doubles up to the heartbeat
	// interval.
	retryMin = 50 * time.Millisecond
)

// run is the member's goroutine. It sends heartbeats, auto-commits and enforces the max poll
// interval.
func (m *Member) run() {
	defer close(m.ended)
	m.env.Labels.Set(goroutine.Member)
	clock := m.env.Clock
	interval := m.heartbeatInterval()
	retry := time.Duration(0) // current backoff; 0 after a success
	hastened := false         // a group change has brought the retry forward
	timeouts := 0             // consecutive heartbeats without a response
	beat := clock.NewTimer(interval)
	defer beat.Stop()
	check := max(m.opts.MaxPollInterval/pollChecks, time.Millisecond)
	polls := clock.NewTimer(check)
	defer polls.Stop()
	steps, idle := m.steps.Load(), 0 // consecutive checks without a poll
	var commits <-chan time.Time
	var commit base.Timer
	if m.opts.AutoCommit > 0 {
		commit = clock.NewTimer(m.opts.AutoCommit)
		defer commit.Stop()
		commits = commit.C()
	}
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-m.groupChanged:
			if retry > 0 {
				// The notification may result from the failure itself, so still wait between
				// attempts.
				if !hastened {
					beat.Reset(retryMin)
					hastened = true
				}
				continue
			}
		case <-m.kick:
		case <-beat.C():
		case <-commits:
			m.commitInBackground()
			commit.Reset(m.opts.AutoCommit)
			continue
		case <-polls.C():
			// Count checks instead of measuring time: the program cannot poll while the process is
			// suspended or while a test clock jumps.
			if s := m.steps.Load(); s != steps || m.polls() {
				steps, idle = s, 0
			} else if idle++; idle >= pollChecks {
				m.leaveOnPollTimeout()
				idle = 0
			}
			polls.Reset(check)
			continue
		}
		hastened = false
		if err := m.backgroundHeartbeat(); err != nil && m.ctx.Err() == nil {
			m.checkSession()
			retry = base.NextDelay(retry, retryMin, interval)
			beat.Reset(retry)
			if errors.Is(err, errHeartbeatTimeout) {
				m.env.Counters.HeartbeatTimeouts.Add(1)
				timeouts++
				if timeouts <= m.opts.ToleratedTimeouts {
					m.env.Logger.Warn("group heartbeat timed out; retrying", "group", m.group, "member", m.id, "timeouts", timeouts, "err", err)
					continue
				}
			}
			m.report(err)
			continue
		}
		retry, timeouts = 0, 0
		beat.Reset(interval)
	}
}

// RequestTimeout limits the requests that a member sends on its own initiative
// (request.timeout.ms). A node that is cut off from the coordinator gets no response, and Close
// waits for requestLock.
const RequestTimeout = 5 * time.Second

var errHeartbeatTimeout = errors.New("heartbeat to the group coordinator timed out")

// backgroundLimits returns the context and the timeout for a request of the goroutine. Slow disks stretch the
// timeout, but not the time that Close waits for the request.
func (m *Member) backgroundLimits() (context.Context, time.Duration) {
	if limit := m.env.Groups.Stretch(RequestTimeout); limit > RequestTimeout && m.graceCtx.Err() == nil {
		return m.graceCtx, limit
	}
	return m.ctx, RequestTimeout
}

// backgroundHeartbeat sends a heartbeat with a timeout. A response that takes longer than the
// session timeout is useless, because its partitions may have been reassigned.
func (m *Member) backgroundHeartbeat() error {
	parent, limit := m.backgroundLimits()
	limit = min(limit, m.session())
	ctx, cancel := context.WithTimeout(parent, limit)
	defer cancel()
	err := m.heartbeat(ctx)
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, engine.ErrUnavailable) {
		return fmt.Errorf("%w: %w after %v", coordinator.ErrNotAvailable, errHeartbeatTimeout, limit)
	}
	return err
}

// session returns the member's effective session timeout.
func (m *Member) session() time.Duration {
	return cmp.Or(m.opts.SessionTimeout, m.env.Groups.Settings(m.group).SessionTimeout, m.env.Config.SessionTimeout)
}

// heartbeatInterval returns the effective heartbeat interval, which is well below the session
// timeout.
func (m *Member) heartbeatInterval() time.Duration {
	own := m.env.Groups.Settings(m.group)
	d := cmp.Or(own.HeartbeatInterval, m.env.Config.HeartbeatInterval)
	if s := cmp.Or(m.opts.SessionTimeout, own.SessionTimeout); s > 0 {
		d = min(d, s/3)
	}
	return d
}

// polls reports whether a poll is in progress.
func (m *Member) polls() bool { return m.inside.Load() || m.consumer.Polling() }

// report makes the next Poll return a background error, unless the same error was returned
// recently.
func (m *Member) report(err error) {
	err = coordhost.MapError(err)
	m.mu.Lock()
	due := m.reported.Failed(err, engine.ErrTopicDeleted)
	if due && !errors.Is(err, engine.ErrUnavailable) { // a dialed Log waits for its server
		m.pendingErr = err
	}
	m.mu.Unlock()
	if due {
		m.env.Logger.Warn("group member request failed", "group", m.group, "member", m.id, "err", err)
		m.TriggerReconcile()
	}
}

// TriggerReconcile makes a blocked Poll, or the next one, run reconcile.
func (m *Member) TriggerReconcile() {
	m.pending.Store(true)
	m.consumer.Interrupt()
}

// ReconcilePending reports whether the next poll will reconcile.
func (m *Member) ReconcilePending() bool { return m.pending.Load() }

// triggerHeartbeat makes the goroutine send a heartbeat.
func (m *Member) triggerHeartbeat() { base.Signal(m.kick) }

// lockRequests acquires m.requestLock; unlockRequests releases it.
func (m *Member) lockRequests(ctx context.Context) error {
	select {
	case m.requestLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *Member) unlockRequests() { <-m.requestLock }

// heartbeat sends a heartbeat if the member is joining or has joined. It returns only errors that
// are worth retrying.
func (m *Member) heartbeat(ctx context.Context) error {
	if err := m.lockRequests(ctx); err != nil {
		return err
	}
	defer m.unlockRequests()
	return m.sendHeartbeat(ctx)
}

func (m *Member) sendHeartbeat(ctx context.Context) error {
	m.mu.Lock()
	req := coordinator.HeartbeatRequest{Group: m.group, Member: m.id, SessionTimeout: m.opts.SessionTimeout}
	joins := m.state == stateJoining
	switch {
	case joins:
		req.Epoch = coordinator.JoinEpoch
		req.InstanceID, req.ClientID, req.ClientHost = m.opts.InstanceID, m.opts.ClientID, m.env.Groups.ClientHost()
		req.Assignor = m.opts.Assignor
	case m.state == stateJoined:
		req.Epoch = m.epoch
		// Always send the owned partitions. Responses can be lost, locally or between nodes, and
		// the coordinator uses the list to detect assignments that the member missed.
		req.Owned = m.ownedLocked()
	default:
		m.mu.Unlock()
		return nil
	}
	if joins || m.full {
		req.Topics, req.RebalanceTimeout = m.topics, m.opts.RebalanceTimeout
	}
	m.mu.Unlock()

	sent := m.env.Clock.Now()
	resp, err := m.coord.Heartbeat(ctx, req)

	m.mu.Lock()
	switch {
	case err != nil && !joins && isLoss(err):
		m.mu.Unlock()
		m.lose(err)
		return nil
	case err != nil:
		m.full = true // the coordinator may have processed the request
		m.mu.Unlock()
		return err
	}
	m.state, m.epoch, m.full, m.pendingErr = stateJoined, resp.Epoch, false, nil
	m.reported = statelog.Pace{}
	m.membership.confirm(sent)
	m.overdue.Store(m.cutOff.Load())
	m.env.Groups.SetActive(m.group, m.id, true)
	if joins {
		m.lost = nil
	}
	changed := resp.Assignment != nil && m.setTargetLocked(resp.Assignment.Topics)
	m.mu.Unlock()
	if changed || m.unstable.Load() {
		m.TriggerReconcile()
	}
	return nil
}

// isLoss reports whether err means that the member is no longer in the group.
func isLoss(err error) bool {
	return errors.Is(err, coordinator.ErrUnknownMember) || errors.Is(err, coordinator.ErrFencedMemberEpoch) ||
		errors.Is(err, coordinator.ErrFencedInstance)
}

// setTargetLocked records a new target assignment and reports whether it differs from the owned
// partitions.
func (m *Member) setTargetLocked(given []coordinator.TopicPartitions) bool {
	before := m.target
	m.given = given
	m.target = make(map[base.TopicPartition]grant)
	m.grants++
	for _, t := range given {
		if t.Topic == "" {
			m.full = true // this node does not know the topic yet; see knows
			continue
		}
		for _, p := range t.Partitions {
			tp := base.TopicPartition{Topic: t.Topic, Partition: p}
			to := grant{t.ID, m.grants}
			if had, ok := before[tp]; ok && had.topicID == t.ID {
				to = had
			}
			m.target[tp] = to
			m.full = m.full || m.owned[tp] == nil && !m.knows(tp, t.ID)
		}
	}
	for tp, had := range before {
		if o := m.owned[tp]; !m.targetsLocked(tp, had.topicID) && (o == nil || o.topicID != had.topicID) {
			// The partition was revoked before any Poll started reading it, so a heartbeat can
			// acknowledge the revocation immediately.
			m.triggerHeartbeat()
			break
		}
	}
	if len(m.target) != len(m.owned) {
		return true
	}
	for tp, o := range m.owned {
		if !m.targetsLocked(tp, o.topicID) {
			return true
		}
	}
	return false
}

// knows reports whether this node's metadata has the partition. A coordinator on another node may
// assign a new partition before it does. The assignment is sent only once, so the member must
// request it again with a full heartbeat. The coordinator revokes deleted partitions itself.
func (m *Member) knows(tp base.TopicPartition, id coordinator.TopicID) bool {
	p, err := m.env.Catalog.Find(tp)
	return err == nil && coordinator.TopicID(p.Topic.ID) == id
}

func (m *Member) targetsLocked(tp base.TopicPartition, id coordinator.TopicID) bool {
	to, ok := m.target[tp]
	return ok && to.topicID == id
}

// ownedLocked returns the partitions to report as owned: the latest assignment, whether or not it
// is being read yet, and the partitions not yet revoked.
func (m *Member) ownedLocked() []coordinator.TopicPartitions {
	list := make([]coordinator.TopicPartitions, 0, len(m.given))
	list = append(list, m.given...)
	for tp, o := range m.owned {
		if !m.targetsLocked(tp, o.topicID) {
			list = append(list, coordinator.TopicPartitions{Topic: tp.Topic, ID: o.topicID, Partitions: []int32{tp.Partition}})
		}
	}
	return list
}

// lose records that the member is no longer in its group. Delivery stops, and the next Poll returns
// the cause. The caller holds m.requestLock.
func (m *Member) lose(why error) {
	m.mu.Lock()
	if m.state != stateJoined {
		m.mu.Unlock()
		return
	}
	m.env.Groups.SetActive(m.group, m.id, false)
	lost := sortedPartitions(m.owned, func(*Partition) bool { return true })
	m.unreportedLost = sortedPartitions(m.owned, func(o *Partition) bool { return !o.revoking })
	m.state = stateLost
	m.lost, m.lostPartitions = m.env.NewLostError(m.group, m.id, lost, why), lost
	m.membership.end(m.lost)
	clear(m.owned)
	m.given, m.target, m.marked, m.full, m.pendingErr = nil, nil, nil, false, nil
	m.mu.Unlock()
	m.consumer.Unassign(m.consumer.Assignment()...)
	m.env.Counters.Lost.Add(int64(len(lost)))
	m.env.Logger.Warn("group member lost its partitions", "group", m.group, "member", m.id, "partitions", len(lost), "err", why)
	m.TriggerReconcile()
}

// leaveOnPollTimeout commits the marks and leaves the group, because the max poll interval has
// expired.
func (m *Member) leaveOnPollTimeout() {
	if err := m.lockRequests(m.ctx); err != nil {
		return // closing
	}
	defer m.unlockRequests()
	m.mu.Lock()
	joined := m.state == stateJoined && !m.closing
	m.mu.Unlock()
	if !joined {
		return
	}
	marked := m.dirty(nil)
	m.lose(ErrMaxPollInterval)
	ctx, cancel := context.WithTimeout(m.ctx, RequestTimeout)
	defer cancel()
	if err := m.sendCommit(ctx, marked); err != nil {
		m.env.Logger.Warn("committing marked offsets failed", "group", m.group, "member", m.id, "err", err)
	}
	if err := m.sendLeave(ctx); err != nil {
		// The member sends no more heartbeats, so its session will expire.
		m.env.Logger.Warn("leaving group failed", "group", m.group, "member", m.id, "err", err)
	}
}

// leaveRetry is the pause before each attempt of leaveLater, in real time.
const leaveRetry = time.Second

// leaveLater repeats sendLeave in the background until it succeeds, the session has passed or the Log closes. A closed
// member would otherwise keep its partitions after the coordinator has become reachable.
func (m *Member) leaveLater() {
	if m.env.Calls.Begin(context.Background()) != nil {
		return // the Log is closing
	}
	go func() {
		defer m.env.Calls.End() // Log.Close waits for it
		session, cancel := context.WithTimeout(m.env.Calls.Draining(), m.session())
		defer cancel()
		for left := false; !left && base.Sleep(session, base.SystemClock{}, leaveRetry) == nil; {
			attempt, cancel := context.WithTimeout(session, m.env.Groups.Stretch(RequestTimeout))
			left = m.sendLeave(attempt) == nil
			cancel()
		}
	}()
}

// sendLeave leaves the group, temporarily for a static member.
func (m *Member) sendLeave(ctx context.Context) error {
	m.env.Groups.SetActive(m.group, m.id, false)
	req := coordinator.HeartbeatRequest{Group: m.group, Member: m.id, Epoch: coordinator.LeaveEpoch, InstanceID: m.opts.InstanceID}
	if req.InstanceID != "" {
		req.Epoch = coordinator.StaticLeaveEpoch
	}
	if _, err := m.coord.Heartbeat(ctx, req); err != nil && !isLoss(err) {
		return coordhost.MapError(err)
	}
	return nil
}

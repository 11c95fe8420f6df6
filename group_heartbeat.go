package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/statelog"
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
func (g *ConsumerGroup) run() {
	defer close(g.ended)
	g.log.labels.Set(goroutine.Member)
	clock := g.log.cfg.Clock
	interval := g.heartbeatInterval()
	retry := time.Duration(0) // current backoff; 0 after a success
	hastened := false         // a group change has brought the retry forward
	timeouts := 0             // consecutive heartbeats without a response
	beat := clock.NewTimer(interval)
	defer beat.Stop()
	check := max(g.cfg.maxPollInterval/pollChecks, time.Millisecond)
	polls := clock.NewTimer(check)
	defer polls.Stop()
	steps, idle := g.steps.Load(), 0 // consecutive checks without a poll
	var commits <-chan time.Time
	var commit Timer
	if g.cfg.autoCommit > 0 {
		commit = clock.NewTimer(g.cfg.autoCommit)
		defer commit.Stop()
		commits = commit.C()
	}
	for {
		select {
		case <-g.ctx.Done():
			return
		case <-g.groupChanged:
			if retry > 0 {
				// The notification may result from the failure itself, so still wait between
				// attempts.
				if !hastened {
					beat.Reset(retryMin)
					hastened = true
				}
				continue
			}
		case <-g.kick:
		case <-beat.C():
		case <-commits:
			g.commitInBackground()
			commit.Reset(g.cfg.autoCommit)
			continue
		case <-polls.C():
			// Count checks instead of measuring time: the program cannot poll while the process is
			// suspended or while a test clock jumps.
			if s := g.steps.Load(); s != steps || g.polls() {
				steps, idle = s, 0
			} else if idle++; idle >= pollChecks {
				g.leaveOnPollTimeout()
				idle = 0
			}
			polls.Reset(check)
			continue
		}
		hastened = false
		if err := g.backgroundHeartbeat(); err != nil && g.ctx.Err() == nil {
			g.checkSession()
			retry = base.NextDelay(retry, retryMin, interval)
			beat.Reset(retry)
			if errors.Is(err, errHeartbeatTimeout) {
				g.log.metrics.heartbeatTimeouts.Add(1)
				if timeouts++; timeouts <= g.cfg.toleratedTimeouts {
					g.log.cfg.Logger.Warn("group heartbeat timed out; retrying", "group", g.group, "member", g.id, "timeouts", timeouts, "err", err)
					continue
				}
			}
			g.report(err)
			continue
		}
		retry, timeouts = 0, 0
		beat.Reset(interval)
	}
}

// groupCallTimeout limits the requests that a member sends on its own initiative
// (request.timeout.ms). A node that is cut off from the coordinator gets no response, and Close
// waits for requestLock.
const groupCallTimeout = 5 * time.Second

var errHeartbeatTimeout = errors.New("heartbeat to the group coordinator timed out")

// backgroundHeartbeat sends a heartbeat with a timeout. A response that takes longer than the
// session timeout is useless, because its partitions may have been reassigned.
func (g *ConsumerGroup) backgroundHeartbeat() error {
	limit := min(groupCallTimeout, g.session())
	ctx, cancel := context.WithTimeout(g.ctx, limit)
	defer cancel()
	err := g.heartbeat(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w after %v", coordinator.ErrNotAvailable, errHeartbeatTimeout, limit)
	}
	return err
}

// session returns the member's effective session timeout.
func (g *ConsumerGroup) session() time.Duration {
	own, _ := g.log.groupSettings(g.group)
	return cmp.Or(g.cfg.sessionTimeout, own, g.log.cfg.Groups.SessionTimeout)
}

// heartbeatInterval returns the effective heartbeat interval, which is well below the session
// timeout.
func (g *ConsumerGroup) heartbeatInterval() time.Duration {
	session, d := g.log.groupSettings(g.group)
	d = cmp.Or(d, g.log.cfg.Groups.HeartbeatInterval)
	if s := cmp.Or(g.cfg.sessionTimeout, session); s > 0 {
		d = min(d, s/3)
	}
	return d
}

// polls reports whether a poll is in progress.
func (g *ConsumerGroup) polls() bool { return g.inside.Load() || g.consumer.do.Polling() }

// report makes the next Poll return a background error, unless the same error was returned
// recently.
func (g *ConsumerGroup) report(err error) {
	err = g.log.mapGroupError(err)
	g.mu.Lock()
	due := g.reported.Failed(err, ErrTopicDeleted)
	if due {
		g.pendingErr = err
	}
	g.mu.Unlock()
	if due {
		g.log.cfg.Logger.Warn("group member request failed", "group", g.group, "member", g.id, "err", err)
		g.triggerReconcile()
	}
}

// triggerReconcile makes a blocked Poll, or the next one, run reconcile.
func (g *ConsumerGroup) triggerReconcile() {
	g.pending.Store(true)
	g.consumer.do.Interrupt()
}

// triggerHeartbeat makes the goroutine send a heartbeat.
func (g *ConsumerGroup) triggerHeartbeat() { base.Signal(g.kick) }

// lockRequests acquires g.requestLock; unlockRequests releases it.
func (g *ConsumerGroup) lockRequests(ctx context.Context) error {
	select {
	case g.requestLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (g *ConsumerGroup) unlockRequests() { <-g.requestLock }

// heartbeat sends a heartbeat if the member is joining or has joined. It returns only errors that
// are worth retrying.
func (g *ConsumerGroup) heartbeat(ctx context.Context) error {
	if err := g.lockRequests(ctx); err != nil {
		return err
	}
	defer g.unlockRequests()
	return g.sendHeartbeat(ctx)
}

func (g *ConsumerGroup) sendHeartbeat(ctx context.Context) error {
	g.mu.Lock()
	req := coordinator.HeartbeatRequest{Group: g.group, Member: g.id, SessionTimeout: g.cfg.sessionTimeout}
	joins := g.state == memberJoining
	switch {
	case joins:
		req.Epoch = coordinator.JoinEpoch
		req.InstanceID, req.ClientID, req.ClientHost = g.cfg.instanceID, g.cfg.clientID, g.log.groups.ClientHost()
		req.Assignor = string(g.cfg.assignor)
	case g.state == memberJoined:
		req.Epoch = g.epoch
		// Always send the owned partitions. Responses can be lost, locally or between nodes, and
		// the coordinator uses the list to detect assignments that the member missed.
		req.Owned = g.ownedLocked()
	default:
		g.mu.Unlock()
		return nil
	}
	if joins || g.full {
		req.Topics, req.RebalanceTimeout = g.topics, g.cfg.rebalanceTimeout
	}
	g.mu.Unlock()

	sent := g.log.cfg.Clock.Now()
	resp, err := g.coord.Heartbeat(ctx, req)

	g.mu.Lock()
	switch {
	case err != nil && !joins && isLoss(err):
		g.mu.Unlock()
		g.lose(err)
		return nil
	case err != nil:
		g.full = true // the coordinator may have processed the request
		g.mu.Unlock()
		return err
	}
	g.state, g.epoch, g.full, g.pendingErr = memberJoined, resp.Epoch, false, nil
	g.reported = statelog.Pace{}
	g.membership.confirm(sent)
	g.log.groups.SetActive(g.group, g.id, true)
	if joins {
		g.lost = nil
	}
	changed := resp.Assignment != nil && g.setTargetLocked(resp.Assignment.Topics)
	g.mu.Unlock()
	if changed || g.unstable.Load() {
		g.triggerReconcile()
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
func (g *ConsumerGroup) setTargetLocked(given []coordinator.TopicPartitions) bool {
	before := g.target
	g.given = given
	g.target = make(map[TopicPartition]grant)
	g.grants++
	for _, t := range given {
		if t.Topic == "" {
			g.full = true // this node does not know the topic yet; see knows
			continue
		}
		for _, p := range t.Partitions {
			tp := TopicPartition{t.Topic, p}
			to := grant{t.ID, g.grants}
			if had, ok := before[tp]; ok && had.topicID == t.ID {
				to = had
			}
			g.target[tp] = to
			g.full = g.full || g.owned[tp] == nil && !g.knows(tp, t.ID)
		}
	}
	for tp, had := range before {
		if o := g.owned[tp]; !g.targetsLocked(tp, had.topicID) && (o == nil || o.topicID != had.topicID) {
			// The partition was revoked before any Poll started reading it, so a heartbeat can
			// acknowledge the revocation immediately.
			g.triggerHeartbeat()
			break
		}
	}
	if len(g.target) != len(g.owned) {
		return true
	}
	for tp, o := range g.owned {
		if !g.targetsLocked(tp, o.topicID) {
			return true
		}
	}
	return false
}

// knows reports whether this node's metadata has the partition. A coordinator on another node may
// assign a new partition before it does. The assignment is sent only once, so the member must
// request it again with a full heartbeat. The coordinator revokes deleted partitions itself.
func (g *ConsumerGroup) knows(tp TopicPartition, id coordinator.TopicID) bool {
	p, err := g.log.findPartition(tp)
	return err == nil && coordinator.TopicID(p.topic.ID()) == id
}

func (g *ConsumerGroup) targetsLocked(tp TopicPartition, id coordinator.TopicID) bool {
	to, ok := g.target[tp]
	return ok && to.topicID == id
}

// ownedLocked returns the partitions to report as owned: the latest assignment, whether or not it
// is being read yet, and the partitions not yet revoked.
func (g *ConsumerGroup) ownedLocked() []coordinator.TopicPartitions {
	list := make([]coordinator.TopicPartitions, 0, len(g.given))
	list = append(list, g.given...)
	for tp, o := range g.owned {
		if !g.targetsLocked(tp, o.topicID) {
			list = append(list, coordinator.TopicPartitions{Topic: tp.Topic, ID: o.topicID, Partitions: []int32{tp.Partition}})
		}
	}
	return list
}

// lose records that the member is no longer in its group. Delivery stops, and the next Poll returns
// the cause. The caller holds g.requestLock.
func (g *ConsumerGroup) lose(why error) {
	g.mu.Lock()
	if g.state != memberJoined {
		g.mu.Unlock()
		return
	}
	g.log.groups.SetActive(g.group, g.id, false)
	lost := sortedPartitions(g.owned, func(*ownedPartition) bool { return true })
	g.unreportedLost = sortedPartitions(g.owned, func(o *ownedPartition) bool { return !o.revoking })
	g.state = memberLost
	g.lost = &MemberLostError{Group: g.group, Member: g.id, Partitions: lost, Err: why}
	g.membership.end(g.lost)
	clear(g.owned)
	g.given, g.target, g.marked, g.full, g.pendingErr = nil, nil, nil, false, nil
	g.mu.Unlock()
	g.consumer.do.Unassign(g.consumer.do.Assignment()...)
	g.log.groups.lost.Add(int64(len(lost)))
	g.log.cfg.Logger.Warn("group member lost its partitions", "group", g.group, "member", g.id, "partitions", len(lost), "err", why)
	g.triggerReconcile()
}

// leaveOnPollTimeout commits the marks and leaves the group, because the max poll interval has
// expired.
func (g *ConsumerGroup) leaveOnPollTimeout() {
	if err := g.lockRequests(g.ctx); err != nil {
		return // closing
	}
	defer g.unlockRequests()
	g.mu.Lock()
	joined := g.state == memberJoined && !g.closing
	g.mu.Unlock()
	if !joined {
		return
	}
	marked := g.dirty(nil)
	g.lose(ErrMaxPollInterval)
	ctx, cancel := context.WithTimeout(g.ctx, groupCallTimeout)
	defer cancel()
	if err := g.sendCommit(ctx, marked); err != nil {
		g.log.cfg.Logger.Warn("committing marked offsets failed", "group", g.group, "member", g.id, "err", err)
	}
	if err := g.sendLeave(ctx); err != nil {
		// The member sends no more heartbeats, so its session will expire.
		g.log.cfg.Logger.Warn("leaving group failed", "group", g.group, "member", g.id, "err", err)
	}
}

// sendLeave leaves the group, temporarily for a static member.
func (g *ConsumerGroup) sendLeave(ctx context.Context) error {
	g.log.groups.SetActive(g.group, g.id, false)
	req := coordinator.HeartbeatRequest{Group: g.group, Member: g.id, Epoch: coordinator.LeaveEpoch, InstanceID: g.cfg.instanceID}
	if req.InstanceID != "" {
		req.Epoch = coordinator.StaticLeaveEpoch
	}
	if _, err := g.coord.Heartbeat(ctx, req); err != nil && !isLoss(err) {
		return g.log.mapGroupError(err)
	}
	return nil
}

package leat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/statelog"
)

// settle does what is to be done between two records: it tells what went wrong,
// gives up partitions and takes others. It runs with g.turn, so that it and the
// callbacks are alone.
func (g *ConsumerGroup) settle(ctx context.Context) error {
	g.mu.Lock()
	if g.state == memberOut {
		g.state = memberJoining
		g.beatSoon()
	}
	g.mu.Unlock()
	for g.pending.Swap(false) {
		again, err := g.settleOnce(ctx)
		if err == nil {
			g.stuck = statelog.Pace{}
			continue
		}
		g.pending.Store(true) // there may be more to do
		if panicked := (*panicError)(nil); !again || ctx.Err() != nil || errors.As(err, &panicked) || g.stuck.Failed(err, ErrTopicDeleted) {
			return err
		}
		if err := g.rest(ctx); err != nil {
			return err
		}
	}
	return nil
}

// rest waits for the next attempt of what failed and was told.
func (g *ConsumerGroup) rest(ctx context.Context) error {
	for {
		left := g.stuck.Rests()
		if left == 0 {
			return nil
		}
		if err := g.consumer.sleep(ctx, left); err != nil {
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

// settleOnce does one round of settle. again says that the same error may come at once when it
// is called again.
func (g *ConsumerGroup) settleOnce(ctx context.Context) (again bool, _ error) {
	g.mu.Lock()
	switch {
	case g.closing:
		g.mu.Unlock()
		return false, ErrClosed
	case g.state == memberLost:
		lost, untold := g.lost, g.untold
		g.state, g.untold = memberOut, nil
		g.mu.Unlock()
		if err := g.call(ctx, "OnLost", g.cfg.onLost, untold); err != nil {
			return false, errors.Join(lost, err)
		}
		return false, lost
	case g.trouble != nil:
		err := g.trouble
		g.trouble = nil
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

// call calls a callback of the program's.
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

// panicError is the panic of a callback, which was called once and is told once.
type panicError struct {
	callback string
	value    any
	stack    []byte // of a function that does a program's work; nil for others, which are short
}

// Error implements error.
func (e *panicError) Error() string {
	text := fmt.Sprintf("leat: the function given to %s panicked: %v", e.callback, e.value)
	if e.stack != nil {
		text += "\n\n" + string(bytes.TrimSpace(e.stack))
	}
	return text
}

// revoke gives partitions up: it tells the program, commits what is marked, stops
// reading, and tells the group. When it fails it goes on where it was at the next
// call.
func (g *ConsumerGroup) revoke(ctx context.Context, tps []TopicPartition) error {
	if len(tps) == 0 {
		return nil
	}
	var told []TopicPartition
	g.mu.Lock()
	for _, tp := range tps {
		if o := g.owned[tp]; o != nil && !o.revoking {
			o.revoking = true
			told = append(told, tp)
		}
	}
	g.mu.Unlock()
	panicked := g.call(ctx, "OnRevoked", g.cfg.onRevoked, told)

	// The callbacks get the context of the program's call, which does not end with them.
	bounded, done := g.whileOpen(ctx)
	err := g.speak(bounded)
	if err == nil {
		defer g.hush()
		err = g.commitTalking(bounded, g.dirty(tps))
	}
	if err = done(err); err != nil && !errors.Is(err, ErrMemberLost) {
		return errors.Join(panicked, err)
	}
	g.consumer.unassign(tps...)
	g.mu.Lock()
	for _, tp := range tps {
		delete(g.owned, tp)
	}
	g.marked = nil
	g.mu.Unlock()
	g.log.groups.revoked.Add(int64(len(tps)))
	g.beatSoon()
	return panicked
}

// take begins to read the partitions that the member was given and does not read
// yet.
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
		// The member was thrown out, or not told of its epoch: it asks, and looks again.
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
				start = Earliest // it has only what came after the member
			}
		}
		if err = g.takeOne(bounded, o, at.Offset, start); err != nil {
			if isGone(err) && !g.knows(tp, o.topicID) {
				err = nil // the group will notice
				continue
			}
			break
		}
		// While it was looked up the group may have thought otherwise. If it has thought
		// otherwise twice, another member has read on from there and committed, and the next
		// turn looks up again.
		g.mu.Lock()
		keep := g.state == memberJoined && !g.closing && g.target[tp] == grants[tp]
		if keep {
			g.owned[tp] = o
			taken = append(taken, tp)
		}
		g.mu.Unlock()
		if !keep {
			g.consumer.unassign(tp)
		}
	}
	err = done(err)
	g.log.groups.assigned.Add(int64(len(taken)))
	return errors.Join(err, g.call(ctx, "OnAssigned", g.cfg.onAssigned, taken))
}

// takeOne makes the consumer read a partition from an offset, or where start says
// if it is not nil.
func (g *ConsumerGroup) takeOne(ctx context.Context, o *ownedPartition, at Offset, start Start) error {
	part, err := g.log.partition(o.tp)
	if err != nil {
		return err
	}
	if coordinator.TopicID(part.topic.id) != o.topicID {
		return topicError(o.tp.Topic, ErrTopicDeleted)
	}
	o.next, o.committed = at, at
	if start != nil {
		if at, err = start.in(part.within(ctx, !g.cfg.consumer.uncommitted)); err != nil {
			return err
		}
		o.next, o.committed = 0, 0
		if g.cfg.consumer.startGiven {
			// Another time it may be another place, and what lies between would be left out.
			o.next, o.committed, o.epoch = at, -1, -1
		}
	}
	o.assigned, err = g.consumer.assign(part, at)
	return err
}

// dropDeleted stops reading topics that were deleted. The group takes their
// partitions away.
func (g *ConsumerGroup) dropDeleted() {
	g.consumer.unassign(g.consumer.partitionsWhere(func(p *assignedPartition) bool { return p.part.topic.deleted.Load() })...)
}

// depart is the end of a member: it gives up everything and leaves. g.turn is
// held.
func (g *ConsumerGroup) depart(ctx context.Context) error {
	g.mu.Lock()
	told := sortedPartitions(g.owned, func(o *ownedPartition) bool { return !o.revoking })
	for _, o := range g.owned {
		o.revoking = true
	}
	g.mu.Unlock()
	err := g.call(ctx, "OnRevoked", g.cfg.onRevoked, told)

	g.talk <- struct{}{} // whoever has it gives it back within groupCallTimeout, see whileOpen
	defer g.hush()
	bounded, cancel := context.WithTimeout(ctx, groupCallTimeout)
	defer cancel()
	err = errors.Join(err, g.commitTalking(bounded, g.dirty(nil)))
	g.consumer.unassign(g.consumer.Assignment()...)
	g.mu.Lock()
	state, lost, untold := g.state, g.lost, g.untold
	g.state, g.marked, g.trouble, g.untold = memberLeft, nil, nil, nil
	g.log.groups.revoked.Add(int64(len(g.owned)))
	clear(g.owned)
	g.mu.Unlock()
	switch state {
	case memberLost:
		err = errors.Join(err, g.call(ctx, "OnLost", g.cfg.onLost, untold))
		if !errors.Is(err, ErrMemberLost) {
			err = errors.Join(lost, err)
		}
	case memberJoining, memberJoined:
		if left := g.leaveTalking(bounded); left != nil && (errors.Is(left, ErrGroupNotAvailable) || bounded.Err() != nil) {
			// The group misses it when its session is over.
			g.log.cfg.Logger.Warn("a member could not tell its group that it leaves", "group", g.group, "member", g.id, "err", left)
		} else {
			err = errors.Join(err, left)
		}
	}
	return err
}

// sortedPartitions returns the names of the partitions that pred holds for.
func sortedPartitions(owned map[TopicPartition]*ownedPartition, pred func(*ownedPartition) bool) []TopicPartition {
	tps := make([]TopicPartition, 0, len(owned))
	for tp, o := range owned {
		if pred(o) {
			tps = append(tps, tp)
		}
	}
	return sorted(tps)
}

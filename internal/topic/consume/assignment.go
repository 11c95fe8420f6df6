package consume

import (
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// AssignTopic assigns the numbered partitions of a topic. Without numbers, it assigns all partitions and follows
// the topic. The caller must have been admitted by Env.Calls.
func (c *Consumer) AssignTopic(name string, numbers []int32, start Start) error {
	var whole *followedTopic
	if len(numbers) == 0 {
		t := c.env.Catalog.Topic(name)
		if t == nil {
			return engine.WithTopic(name, engine.ErrUnknownTopic)
		}
		whole = &followedTopic{topic: t, known: len(t.Partitions())}
		for i := range whole.known {
			numbers = append(numbers, int32(i))
		}
	}
	tps := make([]base.TopicPartition, len(numbers))
	for i, n := range numbers {
		tps[i] = base.TopicPartition{Topic: name, Partition: n}
	}
	if err := c.add(tps, start); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return engine.ErrClosed
	}
	if whole != nil && !slices.ContainsFunc(c.follows, func(f *followedTopic) bool { return f.topic.Name == name }) {
		c.follows = append(c.follows, whole)
		c.watchLocked(name)
	}
	return nil
}

// followedTopic is a topic assigned as a whole. The consumer also reads partitions added later, and
// the new topic if it is deleted and recreated.
type followedTopic struct {
	topic   *catalog.Topic
	known   int // number of partitions assigned so far
	failure statelog.Pace
}

// followLocked assigns the new partitions of followed topics, without blocking. They are read from
// offset 0 regardless of the consumer's Start, since all their records are newer than the consumer.
func (c *Consumer) followLocked() {
	if len(c.follows) == 0 {
		return
	}
	version := c.env.Catalog.Version()
	if version == c.followed {
		return
	}
	done := true
	for _, f := range c.follows {
		if err := c.followTopicLocked(f); err != nil {
			done = false // retry on the next call
			if f.failure.Failed(err, engine.ErrTopicDeleted) {
				c.pendingErrs = append(c.pendingErrs, err)
			}
		}
	}
	if done {
		c.followed = version
	}
}

func (c *Consumer) followTopicLocked(f *followedTopic) error {
	if f.topic.Deleted() {
		t := c.env.Catalog.Topic(f.topic.Name)
		if t == nil {
			return nil // its partitions report the deletion
		}
		c.replaceLocked(f, t)
	}
	parts := f.topic.Partitions()
	for ; f.known < len(parts); f.known++ {
		p, added, err := c.assignLocked(parts[f.known], 0)
		if errors.Is(err, engine.ErrTopicDeleted) {
			return nil // just deleted; the catalog will signal it
		}
		if err != nil {
			return err
		}
		if added {
			p.paused = c.pausedAll
		}
	}
	return nil
}

// replaceLocked switches from a deleted topic to its successor t, and makes sure that Poll reports
// the deletion.
func (c *Consumer) replaceLocked(f *followedTopic, t *catalog.Topic) {
	reported := false
	var old []base.TopicPartition
	for _, p := range c.rotation {
		if p.part.Topic == f.topic {
			old = append(old, p.tp)
			reported = reported || p.failure != nil && errors.Is(p.failure.Err(), engine.ErrTopicDeleted)
		}
	}
	c.unassignLocked(old)
	if !reported {
		c.pendingErrs = append(c.pendingErrs, engine.WithTopic(t.Name, engine.ErrTopicDeleted))
	}
	f.topic, f.known = t, 0
}

// unfollowLocked stops following topics that have no assigned partitions left.
func (c *Consumer) unfollowLocked() {
	c.follows = slices.DeleteFunc(c.follows, func(f *followedTopic) bool {
		if slices.ContainsFunc(c.rotation, func(p *Cursor) bool { return p.part.Topic == f.topic }) {
			return false
		}
		c.unwatchLocked(f.topic.Name)
		return true
	})
}

// watchLocked makes the changes of a topic wake the consumer, until the matching call of unwatchLocked. A Poll
// must notice that a topic was deleted, and that a followed topic has grown or was recreated.
func (c *Consumer) watchLocked(topic string) {
	c.watched[topic]++
	if c.watched[topic] == 1 {
		c.env.Catalog.Watch(topic, c.wake)
	}
}

func (c *Consumer) unwatchLocked(topic string) {
	c.watched[topic]--
	if c.watched[topic] == 0 {
		delete(c.watched, topic)
		c.env.Catalog.Unwatch(topic, c.wake)
	}
}

// add assigns partitions in order, up to the first that fails.
func (c *Consumer) add(tps []base.TopicPartition, start Start) error {
	type position struct {
		part *catalog.Partition
		at   base.Offset
	}
	for _, lookup := range Lookups(start, tps, func(tp base.TopicPartition) (p position, err error) {
		p.part, err = c.env.Catalog.Find(tp)
		if err == nil {
			p.at, err = start.Offset(context.Background(), p.part, !c.opts.Uncommitted)
		}
		return p, err
	}) {
		p, err := lookup()
		if err != nil {
			return err
		}
		if _, err := c.assign(p.part, p.at, start.Fresh); err != nil {
			return err
		}
	}
	return nil
}

// Assign starts reading a partition at the given non-negative offset and wakes a blocked Poll. If
// the partition is already assigned, its position is unchanged.
func (c *Consumer) Assign(part *catalog.Partition, at base.Offset) (*Cursor, error) {
	return c.assign(part, at, false)
}

// assign is Assign with Start.Fresh.
func (c *Consumer) assign(part *catalog.Partition, at base.Offset, fresh bool) (*Cursor, error) {
	if at < 0 {
		if err := part.Topic.Err(); err != nil {
			return nil, err
		}
		return nil, negativeOffset(part.Name(), part.At, at)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, engine.ErrClosed
	}
	p, added, err := c.assignLocked(part, at)
	if added && fresh {
		p.StartFresh()
	}
	return p, err
}

// assignLocked is Assign with c.mu held. added reports whether the partition is newly assigned.
func (c *Consumer) assignLocked(part *catalog.Partition, at base.Offset) (_ *Cursor, added bool, _ error) {
	tp := part.Name()
	if p := c.assigned[tp]; p != nil {
		return p, false, nil
	}
	if err := part.Topic.Err(); err != nil {
		return nil, false, err
	}
	r, err := part.At.Reader(c.wake, c.opts.FetchBytes, !c.opts.Uncommitted)
	if err != nil {
		return nil, false, part.MapError(err)
	}
	p := &Cursor{part: part, r: r, tp: tp}
	p.position.Store(int64(at))
	p.startAt(at, false)
	c.assigned[tp] = p
	c.rotation = append(c.rotation, p)
	c.watchLocked(tp.Topic)
	c.wakeUp()
	return p, true, nil
}

// Unassign stops reading those of the partitions that are assigned. None of their records is delivered after it
// returns.
func (c *Consumer) Unassign(tps ...base.TopicPartition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unassignLocked(tps)
}

// UnassignDeleted stops reading the partitions of deleted topics.
func (c *Consumer) UnassignDeleted() {
	c.Unassign(c.partitionsWhere(func(p *Cursor) bool { return p.part.Topic.Deleted() })...)
}

func (c *Consumer) unassignLocked(tps []base.TopicPartition) {
	for _, tp := range tps {
		p := c.assigned[tp]
		if p == nil {
			continue
		}
		if !c.closed {
			p.r.Close()
		}
		p.position.Store(Unassigned)
		delete(c.assigned, tp)
		c.unwatchLocked(tp.Topic)
		c.removeFromRotationLocked(p)
		c.forgetLocked(p)
	}
	c.changes.Add(1)
}

// forgetLocked drops a partition's fetched and decoded records.
func (c *Consumer) forgetLocked(p *Cursor) {
	if c.buffered.p == p {
		c.buffered.reset()
	}
	if c.left.p == p {
		c.dropLeftLocked()
	}
}

func (c *Consumer) removeFromRotationLocked(p *Cursor) {
	i := slices.Index(c.rotation, p)
	c.rotation = slices.Delete(c.rotation, i, i+1)
	if c.rotationAt > i {
		c.rotationAt--
	}
	if c.rotationAt >= len(c.rotation) {
		c.rotationAt = 0
	}
}

func (c *Consumer) rotateLocked() {
	c.rotationAt++
	if c.rotationAt >= len(c.rotation) {
		c.rotationAt = 0
	}
}

// AddPartitions assigns partitions at the offsets that start returns, and stops at the first failure.
func (c *Consumer) AddPartitions(start Start, tps ...base.TopicPartition) error {
	if err := c.env.Calls.Begin(context.Background()); err != nil {
		return err
	}
	defer c.env.Calls.End()
	return c.add(tps, start)
}

// RemovePartitions is like Unassign, but returns ErrNotAssigned if one of the partitions was not assigned. It stops
// following the topics that have no partition left.
func (c *Consumer) RemovePartitions(tps ...base.TopicPartition) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return engine.ErrClosed
	}
	c.followLocked()
	missing := slices.IndexFunc(tps, func(tp base.TopicPartition) bool { return c.assigned[tp] == nil })
	c.unassignLocked(tps)
	c.unfollowLocked()
	if missing >= 0 {
		return NotAssigned(tps[missing])
	}
	return nil
}

// Assignment returns the assigned partitions, sorted.
func (c *Consumer) Assignment() []base.TopicPartition {
	return c.partitionsWhere(func(*Cursor) bool { return true })
}

// Paused returns the paused partitions, sorted.
func (c *Consumer) Paused() []base.TopicPartition {
	return c.partitionsWhere(func(p *Cursor) bool { return p.paused })
}

func (c *Consumer) partitionsWhere(pred func(*Cursor) bool) []base.TopicPartition {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.followLocked()
	}
	tps := make([]base.TopicPartition, 0, len(c.rotation))
	for _, p := range c.rotation {
		if pred(p) {
			tps = append(tps, p.tp)
		}
	}
	slices.SortFunc(tps, base.TopicPartition.Compare)
	return tps
}

// selectLocked returns the given assigned partitions, or all if tps is empty.
func (c *Consumer) selectLocked(tps []base.TopicPartition) ([]*Cursor, error) {
	if c.closed {
		return nil, engine.ErrClosed
	}
	c.followLocked()
	if len(tps) == 0 {
		return slices.Clone(c.rotation), nil
	}
	ps := make([]*Cursor, len(tps))
	for i, tp := range tps {
		ps[i] = c.assigned[tp]
		if ps[i] == nil {
			return nil, NotAssigned(tp)
		}
	}
	return ps, nil
}

// Pause stops delivering records from the given partitions. With none, it pauses all partitions, including those that
// followed topics gain later.
func (c *Consumer) Pause(tps ...base.TopicPartition) error { return c.setPaused(true, tps) }

// Resume undoes Pause.
func (c *Consumer) Resume(tps ...base.TopicPartition) error { return c.setPaused(false, tps) }

func (c *Consumer) setPaused(paused bool, tps []base.TopicPartition) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	ps, err := c.selectLocked(tps)
	if err != nil {
		return err
	}
	if len(tps) == 0 {
		c.pausedAll = paused
	}
	for _, p := range ps {
		p.paused = paused
	}
	if paused {
		c.changes.Add(1)
	}
	c.wakeUp()
	return nil
}

// Seek sets the position of a partition, and ends the backoff of its error.
func (c *Consumer) Seek(tp base.TopicPartition, o base.Offset) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	ps, err := c.selectLocked([]base.TopicPartition{tp})
	if err != nil {
		return err
	}
	if o < 0 {
		return negativeOffset(tp, ps[0].r, o)
	}
	ps[0].seek(o)
	ps[0].startAt(o, false)
	ps[0].AtLogStart.Store(false)
	ps[0].failure = nil
	c.wakeUp()
	return nil
}

func negativeOffset(tp base.TopicPartition, r interface {
	LogStart() base.Offset
	HighWatermark() base.Offset
}, o base.Offset) error {
	return &engine.OffsetOutOfRangeError{Topic: tp.Topic, Partition: tp.Partition,
		Offset: o, LogStart: r.LogStart(), HighWatermark: r.HighWatermark()}
}

// SeekTo moves the given partitions, or all if none is given, to the offsets of a Start without InTurn. On error,
// no position changes.
func (c *Consumer) SeekTo(ctx context.Context, tps []base.TopicPartition, start Start) error {
	if err := c.env.Calls.Begin(ctx); err != nil {
		return c.ended(err)
	}
	defer c.env.Calls.End()
	c.mu.Lock()
	ps, err := c.selectLocked(tps)
	c.mu.Unlock()
	if err != nil {
		return err
	}
	// A timestamp lookup reads from disk, so do not hold c.mu.
	targets, err := fanout.Map(ps, func(p *Cursor) (base.Offset, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		return start.Offset(ctx, p.part, !c.opts.Uncommitted)
	})
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return engine.ErrClosed
	}
	for i, p := range ps {
		if c.assigned[p.tp] == p { // not removed meanwhile
			p.seek(targets[i])
			p.startAt(targets[i], start.Fresh)
			p.failure = nil
		}
	}
	c.wakeUp()
	return nil
}

// Position returns the offset at which the consumer reads next.
func (c *Consumer) Position(tp base.TopicPartition) (base.Offset, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ps, err := c.selectLocked([]base.TopicPartition{tp})
	if err != nil {
		return 0, err
	}
	return ps[0].Position(), nil
}

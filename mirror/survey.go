package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/internal/wire/properties"
)

// survey describes the topics on both sides, stops the cursors that no longer fit them, and resumes those whose
// backoff has ended.
func (c *copier) survey(ctx context.Context) {
	began := time.Now()
	c.expireExtension()
	err := c.surveyTopics(ctx, began)
	// Originals that are due soon need surveys too.
	isIdle := c.cfg.DeleteAfter >= pruneInterval || !slices.ContainsFunc(c.cursors, func(cur *cursor) bool { return cur.originals != nil && len(cur.originals.Spans) > 0 })
	c.surveyed = time.Now() // a slow survey must leave time for records
	c.surveyAt = c.surveyed.Add(c.surveyInterval(isIdle))
	if err != nil {
		c.failAll(err)
	}
	if len(c.cursors) == 0 && err != nil {
		c.surveyAt = time.Now().Add(watchInterval)
	}
	for _, r := range c.routes {
		if len(r.cursors) == 0 { // no cursor retries a topic that is missing or could not be described
			r.delay = base.NextDelay(r.delay, watchInterval, sizedIntervalMax)
			c.surveyBy(c.surveyed.Add(r.delay))
		}
	}
	for _, cur := range c.cursors {
		if !cur.running {
			c.surveyBy(cur.retryAt)
		}
	}
	c.commit(ctx) // the errors become visible, and a cursor copies only once its epoch is committed
	if c.cfg.DeleteAfter > 0 && !began.Before(c.pruneAt) && err == nil {
		c.pruneAt = began.Add(min(c.cfg.DeleteAfter, pruneInterval))
		c.prune(c.finish) // a run that ends after one Flush must free space too
	}
}

// surveyInterval returns the time between surveys that suits both sides.
func (c *copier) surveyInterval(isIdle bool) time.Duration {
	targets := 0
	for _, r := range c.routes {
		if r.target != nil {
			targets += len(r.target.leaders)
		}
	}
	return max(c.source.pace.every(surveyInterval, len(c.cursors), isIdle), c.target.pace.every(surveyInterval, targets, isIdle))
}

// surveyBy makes the next survey start no later than t.
func (c *copier) surveyBy(t time.Time) {
	if t.Before(c.surveyAt) {
		c.surveyAt = t
	}
}

func (c *copier) surveyTopics(ctx context.Context, now time.Time) error {
	sources, err := c.source.describe(ctx, c.tracker.names, deleteRetention, leatTable, properties.NodeDiskFull)
	if err != nil {
		return err
	}
	for name, t := range sources {
		if r := c.routes[name]; c.hasLostPartitions(ctx, t) {
			c.cfg.Logger.Warn("mirror: source topic was restored with fewer partitions", "topic", name, "partitions", t.partitions())
			c.dropCursors(r, len(t.leaders))
			c.forgetPartitions(t)
		}
	}
	routes := c.reshape(sources)
	// Cursors whose backoff is nearly over are included, so that one fault does not cause a survey for each of them.
	due := slices.DeleteFunc(slices.Clone(c.cursors), func(cur *cursor) bool {
		return cur.running || cur.route.source.err != nil || cur.retryAt.Sub(now) > cur.delay/2
	})
	resuming := c.readCommits(ctx, due)

	targets, err := c.target.describe(ctx, c.cfg.targetTopics(), maxMessageBytes, timestampBeforeMax, timestampAfterMax, leatTable, keyShape, properties.NodeDiskFull)
	if err != nil {
		return err
	}
	routes = slices.DeleteFunc(routes, func(r *route) bool {
		err := c.setTarget(ctx, r, targets)
		if err != nil {
			c.failRoute(r, err)
			if c.producer != nil && c.producer.keepsAskingFor(targets[c.cfg.Topics[r.source.name]]) {
				c.disconnect()
			}
			resuming = slices.DeleteFunc(resuming, func(one *resumption) bool { return one.route == r })
		}
		return err != nil
	})
	for _, r := range routes {
		if slices.ContainsFunc(resuming, func(one *resumption) bool { return one.route == r && one.lacksPartition() }) {
			r.addErr = c.addPartitions(ctx, r)
		}
	}
	if c.producer == nil && len(resuming) > 0 {
		if err := c.connect(ctx); err != nil {
			return fmt.Errorf("target: %w", err)
		}
	}
	if c.producer == nil {
		return nil
	}
	var all []*topic
	for _, r := range routes {
		all = append(all, r.target)
		if !c.producer.learn(r.target) {
			c.disconnect()
			return nil // the next survey follows at once
		}
	}
	ends := c.target.offsetsAt(ctx, leadersOf(slices.Compact(slices.SortedFunc(slices.Values(all), byName))...), adminclient.Latest)
	for _, cur := range c.cursors {
		if !cur.running {
			continue
		}
		end := ends.Of(cur.route.target.name, cur.state.To)
		if c.leaderError(cur, ends) != nil || cur.state.Target != "" && end.Err == nil && end.At < cur.state.End {
			c.pause(cur, 0) // resuming finds the cause
		}
	}
	wasRunning := slices.ContainsFunc(c.cursors, func(cur *cursor) bool { return cur.running })
	if wasRunning {
		c.recheckTargets(ctx)
	}
	c.resumeAll(ctx, resuming, ends, now)
	if !wasRunning {
		c.recheckDials = c.target.admin.dials.Load()
	}
	return nil
}

func byName(a, b *topic) int { return cmp.Compare(a.name, b.name) }

// reshape gives each source partition a cursor, and returns the routes whose source is available.
func (c *copier) reshape(sources map[string]*topic) (available []*route) {
	c.cursors = c.cursors[:0]
	for _, name := range c.tracker.names {
		r, t := c.routes[name], sources[name]
		c.source.require(t)
		if t.id != "" && len(r.cursors) > 0 && r.sourceID != t.id {
			c.cfg.Logger.Warn("mirror: source topic was recreated; records of the old topic that were not copied are lost", "topic", name)
			c.dropCursors(r, 0)
			r.recreated, r.paired = true, false
		}
		if r.source != nil && len(r.cursors) < len(t.leaders) {
			base.Signal(c.tracker.relist)
		}
		r.source, r.sourceID = t, cmp.Or(t.id, r.sourceID)
		for n := int32(len(r.cursors)); n < t.partitions(); n++ {
			r.cursors = append(r.cursors, &cursor{TopicPartition: t.partition(n), route: r, origin: originPrefix(t.id, n)})
		}
		if t.err == nil && len(t.leaders) < len(r.cursors) {
			t.err = c.source.topicError(name, fmt.Errorf("metadata lists %d of %d partitions", len(t.leaders), len(r.cursors)))
		}
		for _, cur := range r.cursors {
			cur.index, c.cursors = len(c.cursors), append(c.cursors, cur)
		}
		if t.err != nil {
			c.failRoute(r, t.err)
			continue
		}
		for n, cur := range r.cursors {
			// A former leader need not return an error. It keeps serving its replica, however far that falls behind.
			if leader := t.leaders[n]; cur.running && leader >= 0 && leader != cur.leader {
				cur.leader = leader
				cur.rewind()
			}
		}
		available = append(available, r)
	}
	return available
}

// dropCursors removes the cursors of a route, except for the first keep.
func (c *copier) dropCursors(r *route, keep int) {
	keep = min(keep, len(r.cursors))
	for _, cur := range r.cursors[keep:] {
		cur.rewind()
		c.clearFault(cur)
	}
	r.cursors = r.cursors[:keep]
}

// setTarget sets the target of a route, and creates the topic if it is missing.
func (c *copier) setTarget(ctx context.Context, r *route, targets map[string]*topic) (err error) {
	t := targets[c.cfg.Topics[r.source.name]]
	if t.isMissing() {
		if slices.ContainsFunc(r.cursors, func(cur *cursor) bool { return cur.state.Target != "" }) {
			return c.targetChanged(t.name, "it does not exist")
		}
		t, err = c.createTarget(ctx, r)
		if err != nil {
			return err
		}
		targets[t.name] = t
		c.cfg.Logger.Info("mirror: created target topic", "topic", t.name, "partitions", t.partitions(), retentionTime, t.configs[retentionTime])
	}
	if t.err == nil && t.id == r.source.id && (r.target == nil || r.target.id != t.id) {
		t.err = c.target.topicError(t.name, c.checkOtherCluster(ctx))
	}
	switch {
	case t.err != nil:
		return t.err
	case c.cfg.Map != nil && t.hasStreams():
		return c.target.topicError(t.name, settingError("it has event streams, which Map could leave incomplete; copy them with a mirror without Map"))
	case c.cfg.ExactlyOnce && (!r.paired || t.isTable()) && len(r.cursors) > mirrorstate.CheckpointsMax*len(t.leaders):
		return c.target.topicError(t.name, settingError(fmt.Sprintf("exactly-once needs a partition for every %d of the source's %d",
			mirrorstate.CheckpointsMax, len(r.cursors))))
	}
	if r.target != nil && (r.target.id != t.id || r.target.partitions() != t.partitions() || !maps.Equal(r.target.configs, t.configs)) {
		c.endRests(r.cursors)
	}
	r.target = t
	c.pair(r)
	return nil
}

// checkOtherCluster returns an error if the target has this mirror as a member, so that it is the source. Equal ids do
// not show that, because a cluster that was restored from a backup has those of the original.
func (c *copier) checkOtherCluster(ctx context.Context) error {
	id, _ := c.member.identity()
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{c.member.group}
	resp, err := request[*kmsg.DescribeGroupsResponse](ctx, c.target.admin, req)
	if err != nil || len(resp.Groups) == 0 {
		return cmp.Or(err, adminclient.ErrNoResult)
	}
	if err := kerr.ErrorForCode(resp.Groups[0].ErrorCode); kerr.IsRetriable(err) { // the source would have and show the group
		return err
	}
	if slices.ContainsFunc(resp.Groups[0].Members, func(m kmsg.DescribeGroupsResponseGroupMember) bool { return m.MemberID == id }) {
		return settingError("it is the source topic")
	}
	return nil
}

// targetChanged returns an ErrTargetChanged with its remedy.
func (c *copier) targetChanged(topic, why string) error {
	return fmt.Errorf("%w: %q: %s; stop the mirror and reset group %q on the source, or rename it if the target is a clone",
		ErrTargetChanged, topic, why, c.member.group)
}

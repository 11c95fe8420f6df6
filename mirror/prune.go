package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/mirrorstate"
	"github.com/leatlog/leat/internal/properties"
)

// pruneInterval is the longest time between deletions for DeleteAfter, apart from the wait for a survey.
const pruneInterval = time.Minute

// prune deletes the source records that were copied DeleteAfter ago. It leaves the partitions that are not running,
// because the target may have lost their records.
func (c *copier) prune(ctx context.Context) {
	errs, before := make(map[*cursor]error), make(map[*cursor]int64)
	starts := make(map[*route]admin.Offsets)
	for _, cur := range c.cursors {
		if !cur.running {
			continue
		}
		source := cur.route.source
		if source.isCompacted() {
			errs[cur] = settingError("DeleteAfter would delete current values of a compacted topic")
			continue
		}
		if !cur.route.warned && min(source.keeps.millis, source.keeps.bytes) < unlimited {
			cur.route.warned = true
			c.cfg.Logger.Warn("mirror: the source's retention can delete records before they are copied; make it unlimited, and DeleteAfter frees the space",
				"topic", cur.Topic)
		}
		cur.originals.Period, cur.originals.Full = c.period(cur.route).Milliseconds(), source.configs[properties.NodeDiskFull] == "true"
		cur.originals.tick()
		errs[cur] = c.checkKept(ctx, cur, starts)
		if due := cur.originals.Due(); errs[cur] == nil && len(due) > 0 {
			before[cur] = due[len(due)-1].Next
		}
	}

	dials := func() int64 { return c.source.admin.dials.Load() + c.target.admin.dials.Load() }
	unverified := slices.DeleteFunc(slices.Collect(maps.Keys(before)), func(cur *cursor) bool { return cur.pruneDials == dials() })
	c.failWhere(unverified, func(cur *cursor) error {
		err := cmp.Or(c.verifySource(ctx, cur), c.verifyTarget(ctx, cur, cur.state.Checkpoint))
		cur.pruneDials = dials()
		return err
	})
	var offsets kadm.Offsets
	for cur, to := range before {
		if cur.running {
			offsets.AddOffset(cur.Topic, cur.Partition, to, -1)
		}
	}
	if len(offsets) > 0 {
		var deleted kadm.DeleteRecordsResponses
		err := bounded(ctx, func(ctx context.Context) (err error) {
			deleted, err = kadm.NewClient(c.source.admin.Client).DeleteRecords(ctx, offsets)
			return err
		})
		for cur := range before {
			if one, ok := deleted.Lookup(cur.Topic, cur.Partition); ok {
				errs[cur] = one.Err
			} else if cur.running {
				errs[cur] = cmp.Or(err, admin.ErrNoResult)
			}
		}
	}
	if ctx.Err() != nil {
		return
	}
	for cur, err := range errs {
		o := cur.originals
		isDeleted := before[cur] > 0 && err == nil && cur.running
		if isDeleted {
			o.Spans = slices.Delete(o.Spans, 0, len(o.Due()))
		}
		if isDeleted || o.isOutdated() {
			cur.state.Copies = o.encode()
		}
		c.reportPrune(cur, err)
	}
	c.commit(ctx)
}

// retentionCheckTime is twice Kafka's default log.retention.check.interval.ms.
const retentionCheckTime = 10 * time.Minute

// period returns how long a route's originals stay after their copy. If the target does not report its clock, only its
// retention check shows whether the copies have expired on arrival.
func (c *copier) period(r *route) time.Duration {
	if t := r.target; !c.cfg.IgnoreTargetRetention && !t.clock.isKnown() && !t.keeps.fromAppend && t.keeps.millis < r.source.keeps.millis {
		return max(c.cfg.DeleteAfter, retentionCheckTime)
	}
	return c.cfg.DeleteAfter
}

// checkKept returns ErrTargetRetention if the target has not kept the copies of a cursor's originals. That is stored,
// because a higher limit removes the evidence, but brings no copy back. starts caches the log starts of the targets.
func (c *copier) checkKept(ctx context.Context, cur *cursor, starts map[*route]admin.Offsets) error {
	if c.cfg.IgnoreTargetRetention {
		return nil
	}
	r, s := cur.route, &cur.state
	s.Held = s.Held || slices.ContainsFunc(cur.originals.Spans, r.arrivedExpired)
	for _, span := range cur.originals.Due() {
		if span.Arrived > 0 { // a clock without a battery has missed the downtime
			span.Earlier += max(r.target.clock.nowOr(0)-span.Arrived-span.AgeMax(), 0)
		}
		if s.Held || span.End == 0 || !r.keepsLess() || r.mayHaveExpired(&span, c.cfg.DeleteAfter) {
			continue
		}
		if starts[r] == nil {
			starts[r] = c.target.offsetsAt(ctx, leadersOf(r.target), admin.Earliest)
		}
		start := starts[r].Of(r.target.name, int32(span.To))
		if start.Err != nil {
			return c.target.partitionError(r.target, int32(span.To), start.Err)
		}
		s.Held = start.At >= span.End // by a size limit, or by a clock that is ahead of the mirror's
	}
	if s.Held {
		return heldError(c.cfg.Name, r.target.name)
	}
	return nil
}

func heldError(mirror, target string) error {
	return fmt.Errorf("%w: %q deletes copies early, so the originals are kept; raise its retention, check the clocks, and reset group %q",
		ErrTargetRetention, target, mirrorstate.SourcePrefix+mirror)
}

func (c *copier) reportPrune(cur *cursor, err error) {
	type key struct{ base.TopicPartition }
	if err != nil {
		err = fmt.Errorf("deletion of copied records failed: %w", c.source.partitionError(cur.route.source, cur.Partition, err))
	}
	c.tracker.log(key{cur.TopicPartition}, err, "mirror: deletion of copied records failed", "topic", cur.Topic, "partition", cur.Partition)
	c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.state, p.pruneErr = cur.state, err })
}

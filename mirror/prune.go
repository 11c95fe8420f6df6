package mirror

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// pruneInterval is the longest time between deletions for DeleteAfter, apart from the wait for a survey.
const pruneInterval = time.Minute

// prune deletes the source records that were copied DeleteAfter ago. It leaves the partitions that are not running,
// because the target may have lost their records.
func (c *copier) prune(ctx context.Context) {
	errs, before := make(map[*cursor]error), make(map[*cursor]int64)
	starts := make(map[*route]adminclient.Offsets)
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
		o, check := cur.originals, c.checkTime(ctx, cur.route)
		o.Period, o.PeriodFull = max(c.cfg.DeleteAfter, check.usual).Milliseconds(), check.least.Milliseconds()
		o.Full = source.isDiskFull()
		o.tick()
		errs[cur] = c.checkKept(ctx, cur, check.usual, starts)
		due := o.Due()
		if i := slices.IndexFunc(due, cur.route.awaitsCheck); i >= 0 && !c.cfg.IgnoreTargetRetention {
			due = due[:i]
		}
		if errs[cur] == nil && len(due) > 0 {
			before[cur] = due[len(due)-1].Next
		}
	}

	c.spareJobs(ctx, before, errs)

	dials := func() int64 { return c.source.admin.dials.Load() + c.target.admin.dials.Load() }
	unverified := slices.DeleteFunc(slices.Collect(maps.Keys(before)), func(cur *cursor) bool { return cur.pruneDials == dials() })
	c.failWhere(unverified, func(cur *cursor) error {
		err := cmp.Or(c.verifySource(ctx, cur), c.verifyTarget(ctx, cur, cur.state.Checkpoint))
		cur.pruneDials = dials()
		return err
	})
	c.spareRecreated(ctx, before, errs)
	var offsets kadm.Offsets
	for cur, to := range before {
		if cur.running {
			offsets.AddOffset(cur.Topic, cur.Partition, to, -1)
		}
	}
	if len(offsets) > 0 {
		var deleted kadm.DeleteRecordsResponses
		err := c.source.admin.bounded(ctx, func(ctx context.Context) (err error) {
			deleted, err = kadm.NewClient(c.source.admin.Client).DeleteRecords(ctx, offsets)
			return err
		})
		for cur := range before {
			if one, ok := deleted.Lookup(cur.Topic, cur.Partition); ok {
				errs[cur] = cmp.Or(one.Err, errs[cur])
			} else if cur.running {
				errs[cur] = cmp.Or(err, adminclient.ErrNoResult)
			}
		}
	}
	if ctx.Err() != nil {
		return
	}
	for cur, err := range errs {
		o := cur.originals
		isDeleted := before[cur] > 0 && err == nil && cur.running && o.Spans[0].Next <= before[cur]
		if isDeleted {
			if oldest := o.Spans[0]; oldest.Ran+oldest.Down < c.cfg.DeleteAfter.Milliseconds() {
				c.tracker.faults.Repeated(slog.LevelWarn, "full "+cur.Topic, leat.ErrDiskFull, "mirror: deleted copied records before DeleteAfter", "topic", cur.Topic)
			}
			o.Spans = slices.DeleteFunc(o.Spans, func(s mirrorstate.Span) bool { return s.Next <= before[cur] })
		}
		if isDeleted || o.isOutdated() {
			cur.state.Copies = o.encode()
		}
		c.reportPrune(cur, err)
	}
	c.commit(ctx)
}

// spareRecreated removes the cursors whose source topic has another id by now. DeleteRecords names a topic without its id,
// and the requests since the survey can take minutes on a slow link.
func (c *copier) spareRecreated(ctx context.Context, before map[*cursor]int64, errs map[*cursor]error) {
	if len(before) == 0 {
		return
	}
	topics, err := c.source.list(ctx, c.tracker.names)
	for cur := range before {
		if err != nil || topics[cur.Topic].id != cur.route.source.id {
			errs[cur] = cmp.Or(errs[cur], err)
			delete(before, cur)
		}
	}
}

// checkKept returns ErrTargetRetention if the target has not kept the copies of a cursor's originals. That is stored,
// because a higher limit removes the evidence, but brings no copy back. It checks the spans that are due, and those that
// may still await the retention check. starts caches the log starts of the targets.
func (c *copier) checkKept(ctx context.Context, cur *cursor, checkTime time.Duration, starts map[*route]adminclient.Offsets) error {
	if c.cfg.IgnoreTargetRetention {
		return nil
	}
	r, s := cur.route, &cur.state
	due := len(cur.originals.Due())
	for i, span := range cur.originals.Spans {
		inDoubt := r.isInDoubt(span)
		s.Held = s.Held || r.arrivedExpired(span) && !inDoubt
		if !inDoubt && i >= due && span.Ran >= checkTime.Milliseconds() {
			continue
		}
		if span.Arrived > 0 { // a clock without a battery has missed the downtime
			span.Earlier += max(r.target.clock.nowOr(0)-span.Arrived-span.AgeMax(), 0)
		}
		if s.Held || span.End == 0 || !r.keepsLess() || !inDoubt && r.mayHaveExpired(&span, max(c.cfg.DeleteAfter, checkTime)) {
			continue
		}
		if starts[r] == nil {
			starts[r] = c.target.offsetsAt(ctx, leadersOf(r.target), adminclient.Earliest)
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

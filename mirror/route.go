package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// pairingTime is how long a route stays paired while its target has more partitions, so that the source can follow.
const pairingTime = time.Hour

// route is a source topic with its target.
type route struct {
	source, target *topic // nil until they are described
	sourceID       string // the last known id of source
	cursors        []*cursor
	recreated      bool // the source was recreated while the mirror ran
	// The source's retention, a skipped record and the end of the pairing are each logged once.
	warned, hasSkipped, hasSpread bool
	// delay is the time until the next survey while there are no cursors.
	delay time.Duration

	// paired means that each source partition has the target partition of its number, or waits for it. That begins when the
	// counts are equal, and outlasts new partitions, because groups can be translated only while no record has moved.
	paired   bool
	outgrown time.Time // since when the target has more partitions, or zero
	addErr   error     // why the target lacks partitions
	refused  bool      // the compacted target has refused more partitions, as leat does once it has records
}

// partitionOf returns the target partition for a record of a source partition.
func (r *route) partitionOf(source int32, key []byte) int32 {
	n := r.target.partitions()
	if key == nil || r.paired && !r.target.isTable() {
		return source % n
	}
	return recordbatch.KeyPartition(key, n)
}

// mayMove reports whether a record of a route may go to a target partition with another number.
func (c *copier) mayMove(r *route) bool {
	return !r.paired || r.target.isTable() && (!r.source.isTable() || c.cfg.Map != nil)
}

// pair updates route.paired for a new description of the target.
func (c *copier) pair(r *route) {
	sources, targets := r.source.partitions(), r.target.partitions()
	if targets <= sources {
		r.outgrown = time.Time{}
	} else if r.outgrown.IsZero() {
		r.outgrown = time.Now()
	}
	switch {
	case sources == targets:
		r.paired, r.hasSpread, r.refused = true, false, false
	case r.paired && (r.target.isTable() || r.refused || targets > sources && time.Since(r.outgrown) >= pairingTime): // a table cannot grow
		if !r.hasSpread {
			c.cfg.Logger.Warn("mirror: partition counts differ; routing by key, which ends the translation of groups",
				"topic", r.source.name, "partitions", sources, "target_partitions", targets)
		}
		r.paired, r.hasSpread = false, true
	}
	for _, cur := range r.cursors {
		if cur.running && cur.state.Paired != r.paired {
			cur.state.Paired = r.paired
			c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.state.Paired = r.paired })
		}
	}
}

// lacksPartition reports whether a cursor waits for its target partition.
func (c *cursor) lacksPartition() bool {
	return c.route.paired && c.Partition >= c.route.target.partitions()
}

// addPartitions gives the target of a route the partition count of its source. It returns the error of the cursors that
// wait, also after a success, because only the next survey finds the new partitions.
func (c *copier) addPartitions(ctx context.Context, r *route) error {
	name, count := r.target.name, r.source.partitions()
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.TimeoutMillis, req.Topics = int32(silenceTimeout.Milliseconds()), []kmsg.CreatePartitionsRequestTopic{{Topic: name, Count: count}}
	resp, err := request[*kmsg.CreatePartitionsResponse](ctx, c.target.admin, req)
	if err != nil || len(resp.Topics) == 0 {
		return c.target.topicError(name, cmp.Or(err, adminclient.ErrNoResult))
	}
	switch err = errortext.OfCode(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage); {
	case err == nil:
		c.cfg.Logger.Info("mirror: added partitions to target topic", "topic", name, "partitions", count)
		err = kerr.LeaderNotAvailable
	case errors.Is(err, kerr.InvalidPartitions): // the next survey shows if another mirror was first, or the metadata was stale
		r.refused = r.target.isCompacted()
		err = fmt.Errorf("%w: %w", kerr.LeaderNotAvailable, err)
	default:
		err = fmt.Errorf("adding partitions failed: %w; raise its count to %d, or reset group %q by 0 to route by key", err, count, c.member.group)
	}
	return c.target.topicError(name, err)
}

package policy

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// overdueMin is how long a record must have outlived the built-in retention to show that it did not apply.
const overdueMin = 24 * time.Hour

// evidence is what the local data of an earlier release shows about its default retention.
type evidence struct {
	written int64  // when that release last wrote, in Unix milliseconds
	kept    string // why the built-in retention must not apply, or ""
}

// inspect looks for records that the built-in retention would have deleted. Their age counts up to the last write, and at most
// up to until, so neither downtime nor the grace period is evidence.
func (k *Keeper) inspect(until int64) (e evidence) {
	var partitions []*catalog.Partition
	var ids []base.PartitionID
	for _, t := range k.o.Catalog.All() {
		e.written = max(e.written, t.Created().UnixMilli())
		for _, p := range t.Partitions() {
			partitions, ids = append(partitions, p), append(ids, p.At.ID())
		}
	}
	now, oldest := k.o.Clock.Now().UnixMilli(), make([]int64, len(ids))
	err := k.o.Store.Peek(ids, func(i int, p store.Peek, err error) {
		if err == nil { // otherwise the partition counts as old, and is read below
			oldest[i], e.written = p.OldestTimestamp, max(e.written, min(p.MaxTimestamp, now))
		}
	})
	e.written = min(e.written, until)
	for i, p := range partitions {
		c := p.Topic.Config()
		before := e.written - c.Retention.Milliseconds() - max(overdueMin, k.Effective().RetentionInterval).Milliseconds()
		if p.Topic.Given().Retention != 0 || !c.CleanupPolicy.Deletes() || oldest[i] < 0 || oldest[i] >= before {
			continue
		}
		old, unreadable := k.hasRecordsBefore(p, before)
		if cmp.Or(err, unreadable) != nil {
			return evidence{e.written, fmt.Sprintf("topic %q may have had older records", p.Topic.Name)}
		} else if old {
			return evidence{e.written, fmt.Sprintf("topic %q had older records", p.Topic.Name)}
		}
	}
	return e
}

// hasRecordsBefore reports whether a partition begins with records before a time, which no queue may have kept.
func (k *Keeper) hasRecordsBefore(p *catalog.Partition, ms int64) (bool, error) {
	local, err := p.Local()
	if err != nil {
		return false, err
	}
	queues, err := k.o.Store.ShareGroups(p.At.ID())
	if err != nil {
		return false, err
	}
	to, err := local.ExpiredBefore(ms, math.MaxInt64)
	return to > local.LogStart() && !slices.ContainsFunc(queues, func(q store.ShareGroup) bool { return q.Floor < to }), err
}

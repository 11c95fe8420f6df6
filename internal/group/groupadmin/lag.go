package groupadmin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// PartitionLag has the fields of the root package's type, which documents them.
type PartitionLag struct {
	base.TopicPartition
	Committed               base.Offset
	Metadata                string
	CommittedAt             time.Time
	LogStart, HighWatermark base.Offset
	Lag                     int64
	Member                  string
}

// Lag returns a group's lag in each partition of the topics that have a committed offset or a subscribed member,
// sorted. If the offsets of some partitions are unknown, it returns all partitions along with an error.
func (a *Admin) Lag(ctx context.Context, group string) ([]PartitionLag, error) {
	if err := a.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer a.Calls.End()
	c, d, err := a.find(ctx, group)
	if err != nil {
		return nil, err
	}
	if d.Protocol == coordinator.ProtocolShare {
		return nil, queueHasNoOffsets(group)
	}
	offsets, err := c.FetchOffsets(ctx, coordinator.FetchRequest{Group: group})
	if err != nil {
		return nil, coordhost.MapError(err)
	}
	lags := make(map[base.TopicPartition]*PartitionLag)
	add := func(tp base.TopicPartition) *PartitionLag {
		if lags[tp] == nil {
			lags[tp] = &PartitionLag{TopicPartition: tp, Committed: -1}
		}
		return lags[tp]
	}
	topics := make(map[string]bool)
	for _, o := range offsets {
		p := add(base.TopicPartition{Topic: o.Topic, Partition: o.Partition})
		p.Committed, p.Metadata, p.CommittedAt = max(o.Offset, -1), o.Metadata, o.CommittedAt
		topics[o.Topic] = true
	}
	for _, m := range d.Members {
		if aggregatestate.IsElection(group, m.Topics...) {
			continue
		}
		for _, name := range m.Topics {
			topics[name] = true
		}
		for _, tp := range slices.Concat(Flatten(m.Assigned), Flatten(m.Revoking)) {
			if tp.Topic != "" {
				add(tp).Member = m.Member
			}
		}
	}
	offline := make(map[base.TopicPartition]bool)
	for name := range topics {
		if t := a.Catalog.Topic(name); t != nil {
			for n, at := range a.Broker.Placements(t.ID) {
				offline[add(base.TopicPartition{Topic: name, Partition: int32(n)}).TopicPartition] = at.Leader == kafkatype.NoNode
			}
		}
	}
	return a.measureLag(ctx, lags, offline)
}

func queueHasNoOffsets(group string) error {
	return fmt.Errorf("%w: %q is a queue, which has no committed offsets", coordinator.ErrGroupNotFound, group)
}

// offlineWait is how long one call of Lag tries the partitions that are reported as offline.
// Their nodes may have just started.
const offlineWait = 100 * time.Millisecond

// measureLag completes lags with the partitions' offsets, and returns them sorted.
func (a *Admin) measureLag(ctx context.Context, lags map[base.TopicPartition]*PartitionLag, offline map[base.TopicPartition]bool) ([]PartitionLag, error) {
	var first error
	unknown, all := 0, sortedKeys(lags)
	measure := func(ctx context.Context, wantOffline bool) {
		some := slices.DeleteFunc(slices.Clone(all), func(tp base.TopicPartition) bool { return offline[tp] != wantOffline })
		errs := make([]error, len(some))
		fanout.Each(len(some), func(i int) { errs[i] = a.measure(ctx, lags[some[i]]) })
		for i, tp := range some {
			switch p, err := lags[tp], errs[i]; {
			case catalog.IsGone(err):
				delete(lags, tp) // deleted concurrently
			case err != nil:
				p.LogStart, p.HighWatermark, p.Lag = -1, -1, -1
				unknown, first = unknown+1, cmp.Or(first, err)
			}
		}
	}
	measure(ctx, false)
	briefly, cancel := context.WithTimeout(ctx, offlineWait)
	defer cancel()
	measure(briefly, true)
	out := make([]PartitionLag, 0, len(lags))
	for _, tp := range all {
		if p := lags[tp]; p != nil {
			out = append(out, *p)
		}
	}
	if first != nil {
		return out, fmt.Errorf("leat: lag of %d partitions is unknown: %w", unknown, first)
	}
	return out, nil
}

// measure sets a partition's offsets and lag.
func (a *Admin) measure(ctx context.Context, lag *PartitionLag) error {
	p, err := a.Catalog.Find(lag.TopicPartition)
	if err != nil {
		return err
	}
	lag.LogStart, lag.HighWatermark, err = p.LeaderBounds(ctx) // a replica that lags would understate the lag
	if err != nil {
		return err
	}
	lag.Lag, err = p.CountRecords(ctx, max(lag.Committed, lag.LogStart), lag.HighWatermark, true)
	return err
}

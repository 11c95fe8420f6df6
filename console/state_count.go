package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

// A broker counts the records of a range by opening the partition and reading up to 10,000 index entries. So a range costs
// its number of offsets, within [rangeCostMin, rangeCostMax], and one call of countRanges spends at most countCostMax.
const (
	rangeCostMin = 500
	rangeCostMax = 10_000
	countCostMax = 500_000
)

// rangeOf returns the offsets [from, to) of a partition, in the form in which a lag is counted.
func (s *snapshot) rangeOf(tp base.TopicPartition, from, to int64) adminclient.Unread {
	r := adminclient.Unread{TopicPartition: tp, Leader: -1, Committed: -1, Start: from, End: to}
	if p := s.find(tp); p != nil {
		r.Leader = p.Leader
	}
	return r
}

// rangeToEnd is rangeOf for the rest of a partition.
func (s *snapshot) rangeToEnd(t *topic, p *partition, from int64) adminclient.Unread {
	return s.rangeOf(base.TopicPartition{Topic: t.Name, Partition: p.Number}, from, p.End)
}

// countRanges has the brokers count the records in ranges, the shortest first. For the ranges that exceed the budget,
// the result has the number of offsets.
func countRanges(ctx context.Context, client *kgo.Client, ranges []adminclient.Unread) adminclient.Lags {
	ranges = slices.DeleteFunc(ranges, func(r adminclient.Unread) bool { return r.Offsets() <= 0 })
	slices.SortStableFunc(ranges, func(a, b adminclient.Unread) int { return cmp.Compare(a.Offsets(), b.Offsets()) })
	var cost int64
	for i, r := range ranges {
		cost += min(max(r.Offsets(), rangeCostMin), rangeCostMax)
		if cost > countCostMax {
			ranges = ranges[:i]
			break
		}
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return adminclient.CountLags(ctx, client, ranges)
}

// discountMarkers takes the offsets without a record, such as transaction markers, out of the topics' totals and out of
// the changes since the last snapshot, which may be nil.
func (s *snapshot) discountMarkers(ctx context.Context, client *kgo.Client, last *snapshot) {
	last = cmp.Or(last, s)
	var stored, added, consumed []adminclient.Unread
	for _, t := range s.Topics {
		was := last.sameTopic(t)
		t.markers = was.markers
		for i, p := range t.Partitions {
			stored = append(stored, s.rangeToEnd(t, p, p.Start))
			from := int64(0)
			if i < len(was.Partitions) {
				from = was.Partitions[i].End
			}
			added = append(added, s.rangeToEnd(t, p, from))
		}
	}
	for _, g := range s.Groups {
		consumed = append(consumed, s.consumedSince(last, g)...)
	}
	s.counts = countRanges(ctx, client, slices.Concat(stored, added, consumed))
	for _, r := range stored {
		if t := s.topics[r.Topic]; t.Records != unknown {
			t.Records -= s.withoutRecord(r)
		}
	}
	for _, r := range added {
		s.topics[r.Topic].markers += s.withoutRecord(r)
	}
	for _, t := range s.Topics {
		if t.ends != unknown {
			t.ends -= t.markers
		}
	}
	s.took = time.Since(s.At)
}

// withoutRecord returns the number of offsets in a range for which the broker has counted no record.
func (s *snapshot) withoutRecord(r adminclient.Unread) int64 { return r.Offsets() - s.counts.Of(r) }

// sameTopic returns t as it was in s. The result is empty if t is newer.
func (s *snapshot) sameTopic(t *topic) *topic {
	if was := s.topics[t.Name]; was != nil && was.ID == t.ID {
		return was
	}
	return new(topic)
}

// consumedSince returns the ranges by which a group's committed offsets have advanced since an earlier snapshot.
func (s *snapshot) consumedSince(last *snapshot, g *group) (ranges []adminclient.Unread) {
	was := last.groups[g.Name]
	if was == nil {
		return nil
	}
	for tp, to := range g.commits.all() {
		if from, ok := was.commits.of(tp); ok && from < to {
			ranges = append(ranges, s.rangeOf(tp, from, to))
		}
	}
	return ranges
}

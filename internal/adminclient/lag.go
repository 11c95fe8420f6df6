package adminclient

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/base"
)

// countTime is for how long CountLags starts new requests.
const countTime = time.Second

// Unread is a group's position in a partition.
type Unread struct {
	base.TopicPartition
	Leader     int32
	Committed  int64 // -1 if there is none
	Start, End int64 // of the partition; -1 if unknown
}

// IsOvertaken reports whether the log start offset has passed the group.
func (u Unread) IsOvertaken() bool { return 0 <= u.Committed && u.Committed < u.Start }

// Offsets returns the number of unread offsets, or -1 if it is unknown.
func (u Unread) Offsets() int64 { return Lag(u.Committed, u.Start, u.End) }

// Lags holds the results of CountLags.
type Lags struct {
	records map[Unread]int64
	starts  Offsets // of the partitions in which a group is overtaken
}

// Deleted returns the number of offsets that were deleted before a group read them, without trailing transaction markers.
func (l Lags) Deleted(u Unread) int64 {
	if !u.IsOvertaken() {
		return 0
	}
	if d := l.starts.Of(u.Topic, u.Partition).Deletions; d != nil {
		return max(0, d.RecordsFrom-u.Committed)
	}
	// Kafka does not tell what it has deleted. A client that has read a whole transaction stays at its marker.
	if u.Start-u.Committed == 1 {
		return 0
	}
	return u.Start - u.Committed
}

// Of returns a group's lag, like leat.PartitionLag.Lag. It counts offsets unless a broker has counted the records.
func (l Lags) Of(u Unread) int64 {
	if records, counted := l.records[u]; counted {
		return records
	}
	return u.Offsets()
}

// CountLags asks the leaders for the number of unread records. Only leat's brokers can tell.
func CountLags(ctx context.Context, client *kgo.Client, all []Unread) Lags {
	// A request can name a partition only once. The shortest ranges go first, because they may be empty.
	all = slices.SortedFunc(slices.Values(all), func(a, b Unread) int { return cmp.Compare(a.Offsets(), b.Offsets()) })
	var rounds []map[base.TopicPartition]Unread
	planned, asked := make(map[Unread]bool), make(map[base.TopicPartition]int)
	for _, u := range all {
		if u.Offsets() <= 0 || planned[u] {
			continue
		}
		round := asked[u.TopicPartition]
		if round == len(rounds) {
			rounds = append(rounds, make(map[base.TopicPartition]Unread))
		}
		rounds[round][u.TopicPartition], planned[u], asked[u.TopicPartition] = u, true, round+1
	}
	overtaken := make(map[base.TopicPartition]int32)
	for _, u := range all {
		if u.IsOvertaken() {
			overtaken[u.TopicPartition] = u.Leader
		}
	}
	lags := Lags{records: make(map[Unread]int64), starts: ListDeletions(ctx, client, maps.All(overtaken))}
	began := time.Now()
	for i := 0; i < len(rounds) && time.Since(began) < countTime; i++ {
		leaders := make(map[base.TopicPartition]int32)
		for tp, u := range rounds[i] {
			leaders[tp] = u.Leader
		}
		out := newOffsets(maps.All(leaders))
		for tp, u := range rounds[i] {
			l := out.find(tp.Topic, tp.Partition)
			l.count = &recordCount{from: u.End - u.Offsets(), to: u.End, records: u.Offsets()}
		}
		out.list(ctx, client, Latest, true)
		for tp, u := range rounds[i] {
			lags.records[u] = out.find(tp.Topic, tp.Partition).count.records
		}
	}
	return lags
}

// recordCount is the number of records in [from, to).
type recordCount struct{ from, to, records int64 }

// Lag returns the number of offsets in [start, end) that a group has not consumed, or -1 if start or end is
// unknown. Without a committed offset, or with one that retention has deleted, it counts from start.
func Lag(committed, start, end int64) int64 {
	if start < 0 || end < 0 {
		return -1
	}
	return max(end-max(committed, start), 0)
}

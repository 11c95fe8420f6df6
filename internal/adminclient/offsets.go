package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// Special ListOffsets timestamps.
const (
	Latest   = -1
	Earliest = -2
	Newest   = -3 // the record with the largest timestamp
)

// anyLeader stands for a leader that the client must find.
const anyLeader = -2

// Listed is the ListOffsets result for one partition.
type Listed struct {
	Err      error // why the offset is unknown
	At, Time int64 // At is -1 without an error if no record is at or after the requested time
	// Deletions is set only by ListDeletions, and only for a broker of leat.
	Deletions *wire.Deletions

	partition, leader int32
	asksDeletions     bool
	count             *recordCount // what CountLags asks for, or nil
}

// Offset returns -1 both if the offset is unknown and if there is none; check Err to distinguish
// them.
func (l Listed) Offset() int64 {
	if l.Err != nil {
		return -1
	}
	return l.At
}

// final reports whether a retry would not change the result.
func (l *Listed) final() bool {
	return l.Err == nil || l.leader == -1 || errors.As(l.Err, new(*kerr.Error)) && !kerr.IsRetriable(l.Err)
}

// Offsets holds ListOffsets results by topic, sorted by partition.
type Offsets map[string][]Listed

func (o Offsets) find(topic string, partition int32) *Listed {
	list := o[topic]
	i, ok := slices.BinarySearchFunc(list, partition, func(a Listed, n int32) int { return cmp.Compare(a.partition, n) })
	if !ok {
		return nil
	}
	return &list[i]
}

// Of returns the result for a partition.
func (o Offsets) Of(topic string, partition int32) Listed {
	if l := o.find(topic, partition); l != nil {
		return *l
	}
	return Listed{Err: ErrNoResult}
}

// Err returns the error of a partition whose offset is unknown, or nil.
func (o Offsets) Err() error {
	for _, list := range o {
		for _, l := range list {
			if l.Err != nil {
				return l.Err
			}
		}
	}
	return nil
}

// add records the outcome of a request.
func (o Offsets) add(req *kmsg.ListOffsetsRequest, result kmsg.Response, err error) {
	resp, ok := result.(*kmsg.ListOffsetsResponse)
	if err != nil || !ok {
		if errors.Is(err, context.DeadlineExceeded) {
			err = errSilentLeader
		}
		for i := range req.Topics {
			for _, p := range req.Topics[i].Partitions {
				o.find(req.Topics[i].Topic, p.Partition).Err = cmp.Or(err, ErrNoResult)
			}
		}
		return
	}
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[j]
			if l := o.find(resp.Topics[i].Topic, p.Partition); l != nil {
				l.At, l.Time, l.Err = p.Offset, p.Timestamp, kerr.ErrorForCode(p.ErrorCode)
				if asked := req.Topics[0].Partitions[0].Timestamp; l.Err == nil && l.At < 0 && (asked == Latest || asked == Earliest) {
					l.Err = kerr.OffsetNotAvailable
				}
				l.Deletions = wire.DeletionsOf(p)
				if l.count != nil {
					l.count.records = wire.Count(p, l.count.records)
				}
			}
		}
	}
}

var errSilentLeader = errors.New("the partition's leader did not respond in time")

// listedAtOnce bounds the partitions in one request. Requests and responses need more memory than
// the results that are kept.
const listedAtOnce = 1000

// ListOffsets lists one offset for each partition: the first at or after time, or the one that a special
// timestamp selects. If committed is set, Latest means the last stable offset. On leat's brokers, no
// transaction marker matches a time.
//
// leaders yields each partition with its leader, or -1; see also [AtAnyLeader]. A partition without a leader
// gets an error at once, and one whose leader does not respond gets an error when ctx ends. Neither affects
// the others.
func ListOffsets(ctx context.Context, client *kgo.Client, leaders iter.Seq2[base.TopicPartition, int32], time int64, committed bool) Offsets {
	out := newOffsets(leaders)
	out.list(ctx, client, time, committed)
	return out
}

// ListDeletions is ListOffsets for Earliest, with [Listed.Deletions].
func ListDeletions(ctx context.Context, client *kgo.Client, leaders iter.Seq2[base.TopicPartition, int32]) Offsets {
	out := newOffsets(leaders)
	for _, list := range out {
		for i := range list {
			list[i].asksDeletions = true
		}
	}
	out.list(ctx, client, Earliest, false)
	return out
}

// DeletionsAt returns what one broker has removed from a partition that it leads, or nil if the broker does not tell.
// Unlike ListDeletions, it does not follow a change of the leader.
func DeletionsAt(ctx context.Context, client *kgo.Client, broker int32, tp base.TopicPartition) (*wire.Deletions, error) {
	out := Offsets{tp.Topic: {{Err: ErrNoResult, partition: tp.Partition, leader: broker, asksDeletions: true}}}
	for req := range out.requests(Earliest, false, func(*Listed) bool { return true }) {
		result, err := client.Broker(int(broker)).RetriableRequest(ctx, req)
		out.add(req, result, err)
	}
	listed := out.Of(tp.Topic, tp.Partition)
	return listed.Deletions, listed.Err
}

// newOffsets returns the partitions to list, without results.
func newOffsets(leaders iter.Seq2[base.TopicPartition, int32]) Offsets {
	out := make(Offsets)
	for tp, leader := range leaders {
		l := Listed{Err: ErrNoResult, partition: tp.Partition, leader: leader}
		if leader < 0 && leader != anyLeader {
			l.Err = kerr.LeaderNotAvailable
		}
		out[tp.Topic] = append(out[tp.Topic], l)
	}
	for _, list := range out {
		slices.SortFunc(list, func(a, b Listed) int { return cmp.Compare(a.partition, b.partition) })
	}
	return out
}

// list sets the results.
func (o Offsets) list(ctx context.Context, client *kgo.Client, time int64, committed bool) {
	brokers := make(map[int32]bool)
	for _, list := range o {
		for _, l := range list {
			if l.leader >= 0 {
				brokers[l.leader] = true
			}
		}
	}
	// Query each leader directly, because kgo would first refresh its metadata.
	var mu sync.Mutex // guards the results in o
	var inFlight sync.WaitGroup
	for leader := range brokers {
		inFlight.Go(func() {
			for req := range o.requests(time, committed, func(l *Listed) bool { return l.leader == leader }) {
				result, err := client.Broker(int(leader)).RetriableRequest(ctx, req)
				mu.Lock()
				o.add(req, result, err)
				mu.Unlock()
			}
		})
	}
	inFlight.Wait()
	// kgo finds the leaders that the caller did not know, and those that have changed.
	for req := range o.requests(time, committed, func(l *Listed) bool { return !l.final() && ctx.Err() == nil }) {
		for _, shard := range client.RequestSharded(ctx, req) {
			if part, ok := shard.Req.(*kmsg.ListOffsetsRequest); ok {
				o.add(part, shard.Resp, shard.Err)
			}
		}
	}
}

// AtAnyLeader returns the argument of [ListOffsets] for partitions whose leaders the caller does not know.
func AtAnyLeader(partitions map[string][]int32) iter.Seq2[base.TopicPartition, int32] {
	return func(yield func(base.TopicPartition, int32) bool) {
		for topic, numbers := range partitions {
			for _, n := range slices.Compact(slices.Sorted(slices.Values(numbers))) {
				if !yield(base.TopicPartition{Topic: topic, Partition: n}, anyLeader) {
					return
				}
			}
		}
	}
}

// requests yields the requests for the wanted partitions.
func (o Offsets) requests(time int64, committed bool, wanted func(*Listed) bool) iter.Seq[*kmsg.ListOffsetsRequest] {
	return func(yield func(*kmsg.ListOffsetsRequest) bool) {
		var req *kmsg.ListOffsetsRequest
		partitions := 0
		for _, topic := range slices.Sorted(maps.Keys(o)) {
			var rt *kmsg.ListOffsetsRequestTopic
			for i := range o[topic] {
				l := &o[topic][i]
				if !wanted(l) {
					continue
				}
				if req == nil {
					req = kmsg.NewPtrListOffsetsRequest()
					req.ReplicaID = -1
					if committed {
						req.IsolationLevel = 1
					}
				}
				if rt == nil {
					req.Topics = append(req.Topics, kmsg.NewListOffsetsRequestTopic())
					rt = &req.Topics[len(req.Topics)-1]
					rt.Topic = topic
				}
				rp := kmsg.NewListOffsetsRequestTopicPartition()
				rp.Partition, rp.Timestamp = l.partition, time
				if time >= 0 {
					wire.SkipMarkers(&rp)
				}
				if l.count != nil {
					wire.AskCount(&rp, l.count.from, l.count.to)
				}
				if l.asksDeletions {
					wire.AskDeletions(&rp)
				}
				rt.Partitions = append(rt.Partitions, rp)
				partitions++
				if partitions%listedAtOnce == 0 {
					if !yield(req) {
						return
					}
					req, rt = nil, nil
				}
			}
		}
		if req != nil {
			yield(req)
		}
	}
}

// Bounds holds the log start offsets and high watermarks of partitions.
type Bounds struct{ Starts, Ends Offsets }

// ListBounds lists both offsets of partitions concurrently. leaders is as for [ListOffsets].
func ListBounds(ctx context.Context, client *kgo.Client, leaders iter.Seq2[base.TopicPartition, int32]) (b Bounds) {
	var starts sync.WaitGroup
	starts.Go(func() { b.Starts = ListOffsets(ctx, client, leaders, Earliest, false) })
	b.Ends = ListOffsets(ctx, client, leaders, Latest, false)
	starts.Wait()
	return b
}

// Of returns the offsets of a partition. Each is -1 if it is unknown, and err then says why.
func (b Bounds) Of(tp base.TopicPartition) (start, end int64, err error) {
	first, last := b.Starts.Of(tp.Topic, tp.Partition), b.Ends.Of(tp.Topic, tp.Partition)
	if err = cmp.Or(last.Err, first.Err); err != nil {
		err = fmt.Errorf("topic %q partition %d: %w", tp.Topic, tp.Partition, err)
	}
	return first.Offset(), last.Offset(), err
}

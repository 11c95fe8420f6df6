package console

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Special ListOffsets timestamps.
const (
	latest   = -1
	earliest = -2
	newest   = -3 // the record with the largest timestamp
)

// listed is the ListOffsets result for one partition.
type listed struct {
	partition int32
	err       error // why the offset is unknown
	at, time  int64 // at is -1 without an error if no record is at or after the requested time
}

// offset returns -1 both if the offset is unknown and if there is none; check err to distinguish
// them.
func (l listed) offset() int64 {
	if l.err != nil {
		return unknown
	}
	return l.at
}

// final reports whether a retry would not change the result.
func (l listed) final() bool {
	return l.err == nil || errors.As(l.err, new(*kerr.Error)) && !kerr.IsRetriable(l.err)
}

// offsets holds ListOffsets results by topic, sorted by partition.
type offsets map[string][]listed

func (o offsets) find(topic string, partition int32) *listed {
	list := o[topic]
	i, ok := slices.BinarySearchFunc(list, partition, func(a listed, n int32) int { return cmp.Compare(a.partition, n) })
	if !ok {
		return nil
	}
	return &list[i]
}

func (o offsets) of(topic string, partition int32) listed {
	if l := o.find(topic, partition); l != nil {
		return *l
	}
	return listed{err: errIncomplete}
}

// err returns the error of a partition whose offset is unknown, or nil.
func (o offsets) err() error {
	for _, list := range o {
		for _, l := range list {
			if l.err != nil {
				return l.err
			}
		}
	}
	return nil
}

// add records the outcome of a request.
func (o offsets) add(req *kmsg.ListOffsetsRequest, result kmsg.Response, err error) {
	resp, ok := result.(*kmsg.ListOffsetsResponse)
	if err != nil || !ok {
		for i := range req.Topics {
			for _, p := range req.Topics[i].Partitions {
				o.find(req.Topics[i].Topic, p.Partition).err = cmp.Or(err, errIncomplete)
			}
		}
		return
	}
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[j]
			if l := o.find(resp.Topics[i].Topic, p.Partition); l != nil {
				l.at, l.time, l.err = p.Offset, p.Timestamp, kerr.ErrorForCode(p.ErrorCode)
				if asked := req.Topics[0].Partitions[0].Timestamp; l.err == nil && l.at < 0 && (asked == latest || asked == earliest) {
					l.err = kerr.OffsetNotAvailable
				}
			}
		}
	}
}

// listedAtOnce bounds the partitions in one request. Requests and responses need more memory than
// the results that are kept.
const listedAtOnce = 1000

// listOffsets lists one offset for each partition of topics: the first at or after time, or the one
// that a special timestamp selects. A partition without a response has an error. If committed is
// set, latest means the last stable offset.
func listOffsets(ctx context.Context, client *kgo.Client, topics []*topic, time int64, committed bool) offsets {
	out := make(offsets, len(topics))
	leaders := make(map[int32]struct{})
	for _, t := range topics {
		list := make([]listed, len(t.Partitions))
		for i, p := range t.Partitions {
			list[i] = listed{partition: p.Number, err: kerr.LeaderNotAvailable}
			if p.Leader >= 0 { // without a leader there is no broker to query
				list[i].err = errIncomplete
				leaders[p.Leader] = struct{}{}
			}
		}
		slices.SortFunc(list, func(a, b listed) int { return cmp.Compare(a.partition, b.partition) })
		out[t.Name] = list
	}
	// Query each leader directly, because kgo would first refresh its metadata.
	var mu sync.Mutex // guards out
	var inFlight sync.WaitGroup
	for leader := range leaders {
		inFlight.Go(func() {
			for req := range listRequests(topics, time, committed, func(_ string, p *partition) bool { return p.Leader == leader }) {
				result, err := client.Broker(int(leader)).RetriableRequest(ctx, req)
				mu.Lock()
				out.add(req, result, err)
				mu.Unlock()
			}
		})
	}
	inFlight.Wait()
	// Retry partitions whose leader has changed, and let kgo find the new one.
	for req := range listRequests(topics, time, committed, func(t string, p *partition) bool { return p.Leader >= 0 && !out.of(t, p.Number).final() }) {
		for _, shard := range client.RequestSharded(ctx, req) {
			if part, ok := shard.Req.(*kmsg.ListOffsetsRequest); ok {
				out.add(part, shard.Resp, shard.Err)
			}
		}
	}
	return out
}

// listRequests yields the requests for the wanted partitions of topics.
func listRequests(topics []*topic, time int64, committed bool, wanted func(topic string, p *partition) bool) iter.Seq[*kmsg.ListOffsetsRequest] {
	return func(yield func(*kmsg.ListOffsetsRequest) bool) {
		var req *kmsg.ListOffsetsRequest
		partitions := 0
		for _, t := range topics {
			var rt *kmsg.ListOffsetsRequestTopic
			for _, p := range t.Partitions {
				if !wanted(t.Name, p) {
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
					rt.Topic = t.Name
				}
				rp := kmsg.NewListOffsetsRequestTopicPartition()
				rp.Partition, rp.Timestamp = p.Number, time
				rt.Partitions = append(rt.Partitions, rp)
				if partitions++; partitions%listedAtOnce == 0 {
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

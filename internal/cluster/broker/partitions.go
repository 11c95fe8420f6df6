package broker

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/raftmeta"
)

// electionsMax bounds the concurrent shard elections of one request.
const electionsMax = 16

// ElectLeaders transfers leadership to the preferred replicas. It returns once this node sees them
// lead, or after timeout.
func (br *Broker) ElectLeaders(ctx context.Context, kind kafkatype.ElectionType, partitions []kafkatype.TopicPartition, timeout time.Duration) []kafkatype.PartitionResult {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ctx, end := br.core.RequestContext(ctx, core.Request{})
	defer end()
	all := partitions == nil
	if all {
		for t := range br.core.Machine.Image().Topics() {
			for n := range t.Partitions {
				partitions = append(partitions, kafkatype.TopicPartition{Topic: t.Name, Partition: int32(n)})
			}
		}
	}
	elected := make(map[base.ShardID]*error)
	var elections errgroup.Group
	elections.SetLimit(electionsMax)
	outcomes := make([]*error, len(partitions)) // nil for an unknown partition
	for i, tp := range partitions {
		t := br.core.Topic(tp.Topic)
		if t == nil || t.Partition(tp.Partition) == nil {
			continue
		}
		p := t.Partition(tp.Partition)
		if elected[p.Shard] == nil { // the partitions of a shard share one election
			err := new(error)
			elected[p.Shard] = err
			elections.Go(func() error {
				*err = br.replicas.Elect(ctx, kind, p)
				return nil
			})
		}
		outcomes[i] = elected[p.Shard]
	}
	_ = elections.Wait() // errors are stored in outcomes
	var results []kafkatype.PartitionResult
	for i, tp := range partitions {
		r := kafkatype.PartitionResult{TopicPartition: tp, Err: engine.WithTopic(tp.Topic, engine.ErrUnknownPartition)}
		if outcomes[i] != nil {
			r.Err = *outcomes[i]
		}
		if code, _ := kafkatype.CodeOf(r.Err); !all || code != kafkatype.ElectionNotNeeded {
			results = append(results, r)
		}
	}
	return results
}

// AlterReassignments starts reassignments of whole shards.
func (br *Broker) AlterReassignments(ctx context.Context, list []kafkatype.Reassignment, o kafkatype.ReassignOptions) ([]error, error) {
	img := br.core.Machine.Image()
	errs := make([]error, len(list))
	var requests []raftmeta.Reassignment
	var of []int // index in list of each request
	for i, r := range list {
		request := raftmeta.Reassignment{Topic: r.Topic, Partition: r.Partition}
		if r.Replicas != nil {
			request.Replicas = make([]raftmeta.NodeID, len(r.Replicas))
			for k, n := range r.Replicas {
				request.Replicas[k] = raftmeta.NodeID(n)
			}
		}
		if p, ok := img.Partition(r.Topic, r.Partition); ok && o.FixedReplicationFactor && r.Replicas != nil && len(r.Replicas) != img.Shard(p.Shard).Factor {
			errs[i] = &kafkatype.Error{Code: kafkatype.InvalidReplicationFactor, Text: "the number of replicas must stay " + strconv.Itoa(img.Shard(p.Shard).Factor)}
			continue // other partitions still move, unless they share this shard
		}
		requests, of = append(requests, request), append(of, i)
	}
	byShard := make(map[base.ShardID][]raftmeta.Reassignment)
	for _, r := range requests {
		if p, ok := img.Partition(r.Topic, r.Partition); ok {
			byShard[p.Shard] = append(byShard[p.Shard], r)
		}
	}
	moves, rejected := raftmeta.PlanReassignment(img, requests)
	failed := make(map[base.ShardID]error)
	results := make([]error, len(moves))
	fanout.Each(len(moves), func(i int) { results[i] = br.Reassign(ctx, moves[i], byShard[moves[i].Shard]) })
	for i, m := range moves {
		failed[m.Shard] = results[i]
	}
	for k, err := range rejected {
		if p, ok := img.Partition(requests[k].Topic, requests[k].Partition); ok && err == nil {
			err = failed[p.Shard]
		}
		errs[of[k]] = reassignmentError(err)
	}
	return errs, nil
}

// Reassign starts the move planned for requests, which all belong to m's shard. It plans again if
// the shard has changed, as it does at each step of an earlier move.
func (br *Broker) Reassign(ctx context.Context, m *raftmeta.MoveShard, requests []raftmeta.Reassignment) error {
	for {
		res, _, err := br.core.Propose(ctx, m)
		if err != nil {
			return err
		}
		img, err := br.core.Machine.Wait(ctx, res.Index) // so that Reassignments lists the move
		if err != nil || !errors.Is(res.Err(), raftmeta.Stale) {
			return errors.Join(err, res.Err())
		}
		moves, rejected := raftmeta.PlanReassignment(img, requests)
		if len(moves) == 0 {
			return rejected[0] // nil if the shard already matches
		}
		m = moves[0]
	}
}

func reassignmentError(err error) error {
	var rejected *raftmeta.Error
	if !errors.As(err, &rejected) {
		return err
	}
	code := kafkatype.InvalidReplicaAssignment
	switch rejected.Code {
	case raftmeta.UnknownTopic:
		code = kafkatype.UnknownTopicOrPartition
	case raftmeta.NotMoving:
		code = kafkatype.NoReassignmentInProgress
	}
	return &kafkatype.Error{Code: code, Text: rejected.Message}
}

// Reassignments returns the partitions being reassigned.
func (br *Broker) Reassignments(partitions []kafkatype.TopicPartition) []kafkatype.OngoingReassignment {
	img := br.core.Machine.Image()
	var out []kafkatype.OngoingReassignment
	for t := range img.Topics() {
		for n, p := range t.Partitions {
			tp := kafkatype.TopicPartition{Topic: t.Name, Partition: int32(n)}
			s := img.Shard(p.Shard)
			if !s.Moving() || partitions != nil && !slices.Contains(partitions, tp) {
				continue
			}
			o := kafkatype.OngoingReassignment{TopicPartition: tp}
			for _, r := range s.Replicas {
				id := int32(r.Node)
				o.Replicas = append(o.Replicas, id)
				switch {
				case r.State == raftmeta.ReplicaAdding || r.State == raftmeta.ReplicaAddingObserver:
					o.Adding = append(o.Adding, id)
				case !r.State.Stays():
					o.Removing = append(o.Removing, id)
				}
			}
			out = append(out, o)
		}
	}
	return out
}

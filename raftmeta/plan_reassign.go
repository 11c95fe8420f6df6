package raftmeta

import (
	"fmt"
	"slices"
)

// A Reassignment requests a replica assignment for one partition, like Kafka's
// AlterPartitionReassignments (KIP-455).
type Reassignment struct {
	Topic     string
	Partition int32
	// Replicas lists the target nodes, preferred leader first. Nil cancels the move in progress.
	Replicas []NodeID
}

// PlanReassignment converts partition reassignments into shard moves. The partitions of a shard
// share their replicas, so all of them must be reassigned to the same nodes in the same order.
//
// It returns the moves, in shard ID order, of the shards for which no request failed, and one error
// per request. Each error is nil or an *Error: UnknownTopic, InvalidRequest, UnknownNode,
// NodeRemoved, PartialShard (which names the missing partitions), or NotMoving if there is no move
// to cancel.
func PlanReassignment(img *Image, requests []Reassignment) ([]*MoveShard, []error) {
	errs := make([]error, len(requests))
	byShard := make(map[ShardID][]int) // indexes into requests
	asked := make(map[string]map[int32]int)
	var order []ShardID
	for i, r := range requests {
		p, ok := img.Partition(r.Topic, r.Partition)
		if !ok {
			errs[i] = reject(UnknownTopic, "unknown partition %d of topic %q", r.Partition, r.Topic)
			continue
		}
		if asked[r.Topic] == nil {
			asked[r.Topic] = make(map[int32]int)
		}
		if _, twice := asked[r.Topic][r.Partition]; twice {
			errs[i] = reject(InvalidRequest, "partition %d of topic %q is listed twice", r.Partition, r.Topic)
		}
		asked[r.Topic][r.Partition] = i
		if byShard[p.Shard] == nil {
			order = append(order, p.Shard)
		}
		byShard[p.Shard] = append(byShard[p.Shard], i)
	}
	slices.Sort(order)
	var moves []*MoveShard
	for _, id := range order {
		m, err := reassign(img, img.Shard(id), requests, byShard[id], asked)
		for _, i := range byShard[id] {
			switch {
			case err != nil && errs[i] == nil:
				errs[i] = err
			case errs[i] != nil:
				m = nil
			}
		}
		if m != nil && err == nil {
			moves = append(moves, m)
		}
	}
	return moves, errs
}

// reassign returns the move of one shard for the requests at the given indexes, or nil if the shard
// already has that assignment.
func reassign(img *Image, s *Shard, requests []Reassignment, indexes []int, asked map[string]map[int32]int) (*MoveShard, error) {
	first := requests[indexes[0]]
	for _, i := range indexes {
		if r := requests[i]; !slices.Equal(r.Replicas, first.Replicas) || (r.Replicas == nil) != (first.Replicas == nil) {
			return nil, reject(InvalidRequest, "partitions %s-%d and %s-%d share shard %d and always have the same replicas; they cannot be "+
				"assigned to different nodes (%s and %s)",
				first.Topic, first.Partition, r.Topic, r.Partition, s.ID, join10(first.Replicas), join10(r.Replicas))
		}
	}
	var missing []string
	for _, ref := range img.PartitionsOf(s.ID) {
		t := img.TopicByID(ref.Topic)
		if _, ok := asked[t.Name][ref.Number]; !ok {
			missing = append(missing, fmt.Sprintf("%s-%d", t.Name, ref.Number))
		}
	}
	if len(missing) > 0 {
		slices.Sort(missing)
		return nil, reject(PartialShard, "the partitions of shard %d move together, but the request omits %s: %s", s.ID, plural(len(missing), "partition"), join10(missing))
	}
	if first.Replicas == nil {
		return cancel(img, s)
	}
	if err := checkNodes(first.Replicas); err != nil {
		return nil, err
	}
	for _, node := range first.Replicas {
		b, err := img.present(node)
		if err != nil {
			return nil, err
		}
		if b.Draining && !slices.Contains(s.Voters(), node) {
			return nil, reject(InvalidRequest, "node %d is draining and cannot be assigned replicas", node)
		}
	}
	if slices.Equal(first.Replicas, s.Preferred) && !s.Lost() && !s.Damaged() {
		return nil, nil
	}
	return s.to(slices.Clone(first.Replicas)), nil
}

// cancel returns the move that restores the shard's previous voters. Replicas that were already
// removed are recreated with new IDs.
func cancel(img *Image, s *Shard) (*MoveShard, error) {
	if !s.Moving() {
		return nil, reject(NotMoving, "shard %d is not moving", s.ID)
	}
	for _, node := range s.Before {
		if _, err := img.present(node); err != nil {
			return nil, reject(err.Code, "cannot cancel the move of shard %d: %s", s.ID, err.Message)
		}
	}
	return s.to(slices.Clone(s.Before)), nil
}

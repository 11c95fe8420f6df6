package raftmeta

import "slices"

// MetadataVotersMax is the maximum number of voters in the metadata shard. All other nodes are
// observers, so that every node has the Image.
const MetadataVotersMax = 5

// PlanMetadata returns the move that brings the metadata shard to its desired membership, or nil if
// the shard has that membership or is moving to it.
//
// Every node that is not removed has a replica. With up to three nodes, all are voters; with four,
// three are; with more, five are. Voters are spread across racks. A voter keeps its vote until it
// is removed, even while it drains and even if that leaves four voters, because demoting it would
// require a new replica ID.
func PlanMetadata(img *Image) *MoveShard {
	s := img.Shard(MetadataShard)
	if s == nil {
		return nil
	}
	var may, all []NodeID
	for b := range img.Brokers() {
		all = append(all, b.ID)
		if !b.Draining {
			may = append(may, b.ID)
		}
	}
	want := s.votersWanted(may, all)
	if want == 0 {
		return nil
	}
	l := &load{img: img}
	live := func(n NodeID) bool {
		b := img.Broker(n)
		return b != nil && b.Live()
	}
	// An initial member that has not registered yet keeps its vote, because its removal has not
	// been requested.
	voters := slices.DeleteFunc(slices.Clone(s.Preferred), func(n NodeID) bool {
		b := img.Broker(n)
		return b != nil && (b.Removed || b.Draining && !s.votes(n))
	})
	unregistered := func(n NodeID) bool { return img.Broker(n) == nil }
	if slices.ContainsFunc(voters, unregistered) {
		return nil
	}
	for len(voters) < want {
		var best NodeID
		for _, n := range may {
			if slices.Contains(voters, n) || !live(n) {
				continue
			}
			if best == 0 || l.shared(n, voters) < l.shared(best, voters) {
				best = n
			}
		}
		if best == 0 {
			break
		}
		voters = append(voters, best)
	}
	if len(voters) == 0 {
		return nil
	}
	var observers []NodeID
	for _, n := range all {
		if !slices.Contains(voters, n) {
			observers = append(observers, n)
		}
	}
	m := &MoveShard{Shard: s.ID, Version: s.Version, Voters: voters, Observers: observers}
	if slices.Equal(slices.Sorted(slices.Values(voters)), slices.Sorted(slices.Values(s.Voters()))) && slices.Equal(observers, s.observers()) {
		return nil
	}
	return m
}

// votersWanted returns the desired number of metadata voters among all, of which only the nodes in
// may can be promoted. A draining voter counts until it is removed.
func (s *Shard) votersWanted(may, all []NodeID) int {
	want := len(may)
	for _, n := range all {
		if !slices.Contains(may, n) && s.votes(n) {
			want++
		}
	}
	want = min(want, MetadataVotersMax)
	if want == 4 {
		return 3 // four voters tolerate only one failure, as three do
	}
	return want
}

// votes reports whether the node already has a voting replica.
func (s *Shard) votes(node NodeID) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool {
		return r.Node == node && (r.State == ReplicaVoter || r.State == ReplicaRemoving)
	})
}

// observers returns the sorted nodes that have observers or, during a move, will have them.
func (s *Shard) observers() []NodeID {
	if s.Moving() {
		return s.Observers
	}
	var nodes []NodeID
	for _, r := range s.Replicas {
		if r.State == ReplicaObserver || r.State == ReplicaLost && !slices.Contains(s.Preferred, r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

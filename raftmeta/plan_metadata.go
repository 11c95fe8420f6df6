package raftmeta

import "slices"

// MetadataVotersMax is the maximum number of voters in the metadata shard. All other nodes are
// observers, so that every node has the Image.
const MetadataVotersMax = 5

// metadataVotersMin is the number of voters below which a dead voter keeps its vote. Fewer voters
// would tolerate no more failures, and fewer once it returns.
const metadataVotersMin = 3

// PlanMetadata returns the move that brings the metadata shard to its desired membership, or nil if
// the shard has that membership or is moving to it.
//
// Every node that is not removed has a replica. With up to three nodes, all are voters; with four,
// three are; with more, five are. Voters are spread across racks. A voter keeps its vote until it
// is removed, even while it drains and even if that leaves four voters, because demoting it would
// require a new replica ID.
//
// The exception is a node that is down and [Broker.Replaced]. It becomes an observer under a new
// replica ID, and a live observer takes its vote if there is one. It can be promoted again once it
// is no longer Replaced.
func PlanMetadata(img *Image) *MoveShard {
	s := img.Shard(MetadataShard)
	if s == nil {
		return nil
	}
	for _, node := range s.Preferred {
		if b := img.Broker(node); b != nil && b.Replaced && !b.Live() && img.checkMassOutage() == nil {
			if m := planDemotion(img, b); m != nil {
				return m
			}
		}
	}
	return planVoters(img, 0)
}

// planDemotion returns the move that takes a dead node's vote, or nil if it has none or must keep it.
func planDemotion(img *Image, b *Broker) *MoveShard {
	if b.MaxVersion < MetadataV5 || !slices.Contains(img.Shard(MetadataShard).Preferred, b.ID) {
		return nil
	}
	if m := planVoters(img, b.ID); m != nil && len(m.Voters) >= metadataVotersMin {
		return m
	}
	return nil
}

// planVoters is PlanMetadata, except that the only voter that it demotes is dead, unless that is 0.
func planVoters(img *Image, dead NodeID) *MoveShard {
	s := img.Shard(MetadataShard)
	var may, all []NodeID
	for b := range img.Brokers() {
		all = append(all, b.ID)
		if !b.Draining && !b.Replaced {
			may = append(may, b.ID)
		}
	}
	want := s.votersWanted(may, slices.DeleteFunc(slices.Clone(all), func(n NodeID) bool { return n == dead }))
	if want == 0 {
		return nil
	}
	l := &load{img: img}
	live := func(n NodeID) bool {
		b := img.Broker(n)
		return b != nil && b.Live() && !img.hangs(n)
	}
	// An initial member that has not registered yet keeps its vote, because its removal has not
	// been requested.
	voters := slices.DeleteFunc(slices.Clone(s.Preferred), func(n NodeID) bool {
		b := img.Broker(n)
		return n == dead || b != nil && (b.Removed || b.Draining && !s.votes(n))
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
// may can be promoted. Any other voter counts until it loses its vote.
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

package raftmeta

import "slices"

// shardReplicasMax limits the replicas that accumulate when a move is retargeted repeatedly.
const shardReplicasMax = 1024

// MoveShard starts moving a shard's replicas to other nodes, or changes the target of a move in
// progress. New replicas get new IDs. The Plan functions create it, and [NextStep] then derives the
// Raft membership changes from the Shard.
type MoveShard struct {
	Shard   ShardID
	Version uint64 // Shard.Version
	// Voters lists the target nodes of the voters, in order of leader preference. Observers lists
	// the target nodes of the non-voting replicas.
	Voters    []NodeID
	Observers []NodeID
}

func (*MoveShard) header() (Kind, byte, MetadataVersion) { return KindMoveShard, 1, MetadataV1 }

func (c *MoveShard) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.uvarint(c.Version)
	numbers(e, c.Voters)
	numbers(e, c.Observers)
}

func decodeMoveShard(d *decoder) *MoveShard {
	return &MoveShard{Shard: takeNumber[ShardID](d), Version: d.uvarint(), Voters: takeNumbers[NodeID](d), Observers: takeNumbers[NodeID](d)}
}

func (c *MoveShard) apply(img *Image, _ *Result) *Error {
	s, err := img.versioned(c.Shard, c.Version)
	if err != nil {
		return err
	}
	if err := checkNodes(c.Voters); err != nil {
		return err
	}
	nodes := slices.Concat(c.Voters, c.Observers)
	if err := checkDistinct(nodes); err != nil {
		return err
	}
	for _, node := range nodes {
		if _, err := img.present(node); err != nil {
			return err
		}
	}
	s = s.clone()
	s.setTarget(c.Voters, c.Observers)
	if len(s.Replicas) > shardReplicasMax {
		return reject(InvalidRequest, "shard %d has %d replicas, including pending additions and removals; wait until some are removed", s.ID, len(s.Replicas))
	}
	img.putShard(s)
	return nil
}

// versioned returns the shard if it still has the given version.
func (img *Image) versioned(id ShardID, version uint64) (*Shard, *Error) {
	s := img.Shard(id)
	switch {
	case s == nil:
		return nil, reject(UnknownShard, "unknown shard %d", id)
	case s.Version != version:
		return nil, reject(Stale, "shard %d was modified concurrently: it has version %d, not %d", id, s.Version, version)
	}
	return s, nil
}

// setTarget sets the target of a move and updates the replica states accordingly.
func (s *Shard) setTarget(voters, observers []NodeID) {
	if !s.Moving() {
		s.Before = s.Preferred
	}
	s.Preferred = slices.Clone(voters)
	s.Target = slices.Sorted(slices.Values(voters))
	s.Observers = slices.Sorted(slices.Values(observers))
	stays := make(map[NodeID]bool)
	for i, r := range s.Replicas {
		state := r.State.forTarget(slices.Contains(voters, r.Node), slices.Contains(observers, r.Node))
		if state.Stays() && stays[r.Node] { // keep at most one replica per node
			state = ReplicaRemoving
		}
		s.Replicas[i].State = state
		if state.Stays() {
			stays[r.Node] = true
		}
	}
	for _, node := range s.Target {
		if !stays[node] {
			s.add(node, ReplicaAdding)
		}
	}
	for _, node := range s.Observers {
		if !stays[node] {
			s.add(node, ReplicaAddingObserver)
		}
	}
}

// forTarget returns a replica's new state, given whether the target has a voter, an observer or
// neither on its node. A replica that may be in the Raft group and cannot stay is marked for
// removal. A voter cannot become an observer.
func (s ReplicaState) forTarget(voter, observer bool) ReplicaState {
	switch s {
	case ReplicaVoter:
		if !voter {
			return ReplicaRemoving
		}
	case ReplicaRemoving:
		// The replica may be a voter or an observer, or about to become either. ReplicaAdding
		// promotes it if it is not a voter yet.
		if voter {
			return ReplicaAdding
		}
	case ReplicaObserver, ReplicaAddingObserver:
		switch {
		case voter:
			return ReplicaAdding
		case !observer:
			return ReplicaRemoving
		}
	case ReplicaAdding: // it may have been promoted already
		if !voter {
			return ReplicaRemoving
		}
	}
	return s
}

// AdvanceMove records the progress of one replica of a moving shard. State is ReplicaVoter after
// the replica was promoted in the Raft group, ReplicaLeaving before it is removed from the group,
// or ReplicaGone after its removal, which deletes it from the shard.
type AdvanceMove struct {
	Shard   ShardID
	Version uint64 // Shard.Version
	Replica ReplicaID
	State   ReplicaState
}

func (*AdvanceMove) header() (Kind, byte, MetadataVersion) { return KindAdvanceMove, 1, MetadataV1 }

func (c *AdvanceMove) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.uvarint(c.Version)
	e.uvarint(uint64(c.Replica))
	e.byte(byte(c.State))
}

func decodeAdvanceMove(d *decoder) *AdvanceMove {
	c := &AdvanceMove{Shard: takeNumber[ShardID](d), Version: d.uvarint(), Replica: takeNumber[ReplicaID](d), State: ReplicaState(d.byte())}
	if c.State > ReplicaGone {
		d.fail("invalid replica state %d", c.State)
	}
	return c
}

func (c *AdvanceMove) apply(img *Image, _ *Result) *Error {
	s, err := img.moving(c.Shard, c.Version)
	if err != nil {
		return err
	}
	s = s.clone()
	for i, r := range s.Replicas {
		if r.ID == c.Replica {
			if !r.State.advances(c.State) {
				return reject(InvalidRequest, "replica %d of shard %d is %v and cannot become %v", c.Replica, c.Shard, r.State, c.State)
			}
			if c.State == ReplicaGone {
				s.Replicas = slices.Delete(s.Replicas, i, i+1)
			} else {
				s.Replicas[i].State = c.State
			}
			img.putShard(s)
			return nil
		}
	}
	return reject(InvalidRequest, "shard %d has no replica %d", c.Shard, c.Replica)
}

// advances reports whether AdvanceMove allows the transition from s to the given state.
func (s ReplicaState) advances(to ReplicaState) bool {
	switch to {
	case ReplicaVoter:
		return s == ReplicaAdding
	case ReplicaLeaving:
		return s == ReplicaRemoving || s == ReplicaDamaged
	case ReplicaGone:
		return s == ReplicaLeaving || s == ReplicaLost
	}
	return false
}

// moving is like versioned, but also requires the shard to be moving.
func (img *Image) moving(id ShardID, version uint64) (*Shard, *Error) {
	s, err := img.versioned(id, version)
	if err == nil && !s.Moving() {
		return nil, reject(NotMoving, "shard %d is not moving", id)
	}
	return s, err
}

// CompleteMove records that the Raft group has reached the target of the move: all new voters are
// promoted and all departing replicas are removed.
type CompleteMove struct {
	Shard   ShardID
	Version uint64 // Shard.Version
}

func (*CompleteMove) header() (Kind, byte, MetadataVersion) { return KindCompleteMove, 1, MetadataV1 }

func (c *CompleteMove) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.uvarint(c.Version)
}

func (c *CompleteMove) apply(img *Image, _ *Result) *Error {
	s, err := img.moving(c.Shard, c.Version)
	if err != nil {
		return err
	}
	s = s.clone()
	for i, r := range s.Replicas {
		switch r.State {
		case ReplicaAddingObserver:
			s.Replicas[i].State = ReplicaObserver
		case ReplicaVoter, ReplicaObserver:
		default:
			return reject(InvalidRequest, "move of shard %d is incomplete: replica %d on node %d is %v", s.ID, r.ID, r.Node, r.State)
		}
	}
	s.Factor = len(s.Target)
	s.Target, s.Observers, s.Before = nil, nil, nil
	img.putShard(s)
	return nil
}

// SetPreferredLeaders changes a shard's order of leader preference.
type SetPreferredLeaders struct {
	Shard     ShardID
	Version   uint64 // Shard.Version
	Preferred []NodeID
}

func (*SetPreferredLeaders) header() (Kind, byte, MetadataVersion) {
	return KindSetPreferredLeaders, 1, MetadataV1
}

func (c *SetPreferredLeaders) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.uvarint(c.Version)
	numbers(e, c.Preferred)
}

func decodeSetPreferredLeaders(d *decoder) *SetPreferredLeaders {
	return &SetPreferredLeaders{Shard: takeNumber[ShardID](d), Version: d.uvarint(), Preferred: takeNumbers[NodeID](d)}
}

func (c *SetPreferredLeaders) apply(img *Image, _ *Result) *Error {
	s, err := img.versioned(c.Shard, c.Version)
	if err != nil {
		return err
	}
	if !slices.Equal(slices.Sorted(slices.Values(c.Preferred)), slices.Sorted(slices.Values(s.Preferred))) {
		return reject(InvalidRequest, "shard %d has its voters on nodes %s, not on %s", s.ID, join10(s.Preferred), join10(c.Preferred))
	}
	if slices.Equal(c.Preferred, s.Preferred) {
		return nil
	}
	s = s.clone()
	s.Preferred = slices.Clone(c.Preferred)
	img.putShard(s)
	return nil
}

// LoseReplica marks a replica as corrupt. The replica continues to serve its intact data until it
// has been replaced.
//
// The command is rejected with Unrecoverable unless the shard's other voters have a live quorum,
// because one of them must supply the corrupt data and they must be able to commit without this
// replica. It is rejected with InvalidRequest for the metadata shard; see [LoseMetadata]. It is
// a no-op for a replica that is gone or about to be removed.
type LoseReplica struct {
	Shard   ShardID
	Replica ReplicaID
}

func (*LoseReplica) header() (Kind, byte, MetadataVersion) { return KindLoseReplica, 1, MetadataV3 }

func (c *LoseReplica) encode(e *encoder) {
	e.uvarint(uint64(c.Shard))
	e.uvarint(uint64(c.Replica))
}

func (c *LoseReplica) apply(img *Image, _ *Result) *Error {
	s := img.Shard(c.Shard)
	switch {
	case s == nil:
		return reject(UnknownShard, "unknown shard %d", c.Shard)
	case s.Kind == ShardMetadata:
		return reject(InvalidRequest, "shard %d is the metadata shard: restart a node that cannot read it with an empty directory", c.Shard)
	}
	i := slices.IndexFunc(s.Replicas, func(r Replica) bool { return r.ID == c.Replica })
	if i < 0 || s.Replicas[i].State == ReplicaLeaving || s.Replicas[i].State == ReplicaLost || s.Replicas[i].State == ReplicaDamaged {
		return nil
	}
	if err := img.checkReplaceable(s, s.Replicas[i]); err != nil {
		return err
	}
	s = s.clone()
	r := &s.Replicas[i]
	stays := r.State.Stays()
	r.State = ReplicaDamaged
	switch {
	case !stays:
	case slices.Contains(s.Target, r.Node):
		s.add(r.Node, ReplicaAdding)
	case slices.Contains(s.Observers, r.Node):
		s.add(r.Node, ReplicaAddingObserver)
	}
	img.putShard(s)
	return nil
}

// LoseMetadata marks a node's metadata replica as lost, so that it is replaced under a new ID. The
// node keeps its directory and its other replicas.
//
// The command is rejected with Unrecoverable if the metadata shard would lose its quorum, and with
// Stale if the node is registered with another directory. It is a no-op for a replica that is lost
// or gone, so a repeated command leaves the replacement alone.
type LoseMetadata struct {
	Node      NodeID
	Directory Directory
	Replica   ReplicaID
}

func (*LoseMetadata) header() (Kind, byte, MetadataVersion) { return KindLoseMetadata, 1, MetadataV11 }

func (c *LoseMetadata) encode(e *encoder) {
	e.uvarint(uint64(c.Node))
	e.id(c.Directory)
	e.uvarint(uint64(c.Replica))
}

func (c *LoseMetadata) apply(img *Image, _ *Result) *Error {
	b, err := img.present(c.Node)
	if err != nil {
		return err
	}
	if b.Directory != c.Directory {
		return reject(Stale, "node %d is registered with another data directory", c.Node)
	}
	s := img.Shard(MetadataShard)
	switch r, ok := s.Replica(c.Replica); {
	case !ok || r.State == ReplicaLost:
		return nil
	case r.Node != c.Node:
		return reject(InvalidRequest, "metadata replica %d is on node %d, not on node %d", r.ID, r.Node, c.Node)
	case img.quorumNeeds(s, c.Node, nil):
		return reject(Unrecoverable, "the metadata would lose quorum without the replica on node %d", c.Node)
	}
	img.putShard(s.lose(c.Node))
	return nil
}

// DeleteShard deletes a data shard that has no partitions. It fails with Stale if a partition has
// been assigned to the shard in the meantime, and is a no-op for a shard that is gone.
type DeleteShard struct {
	Shard ShardID
}

func (*DeleteShard) header() (Kind, byte, MetadataVersion) { return KindDeleteShard, 1, MetadataV11 }

func (c *DeleteShard) encode(e *encoder) { e.uvarint(uint64(c.Shard)) }

func (c *DeleteShard) apply(img *Image, _ *Result) *Error {
	switch s := img.Shard(c.Shard); {
	case s == nil:
		return nil
	case s.Kind == ShardMetadata:
		return reject(InvalidRequest, "shard %d is the metadata shard, which cannot be deleted", c.Shard)
	case s.Partitions > 0:
		return reject(Stale, "shard %d has %s", c.Shard, plural(s.Partitions, "partition"))
	}
	img.shards = img.shards.without(c.Shard)
	return nil
}

package multiraft

import (
	"context"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/leatlog/leat/internal/base"
)

// Membership lists the replicas of a shard.
type Membership struct {
	// Version identifies this membership. A change based on it fails with ErrRejected if the
	// membership has changed since.
	Version uint64
	// Voters and NonVoting map replica ids to Raft addresses.
	Voters    map[base.ReplicaID]string
	NonVoting map[base.ReplicaID]string
	// Removed holds the ids of removed replicas, which cannot be reused.
	Removed map[base.ReplicaID]bool
}

// Membership returns the shard's membership, using a linearizable read.
func (s *Shard) Membership(ctx context.Context) (Membership, error) {
	if err := s.node.enter(); err != nil {
		return Membership{}, err
	}
	defer s.node.leave()
	ctx, cancel := s.node.withTimeout(ctx)
	defer cancel()
	m, err := s.node.host.SyncGetShardMembership(ctx, uint64(s.id))
	if err != nil {
		return Membership{}, hostError(err, s.id)
	}
	out := Membership{
		Version:   m.ConfigChangeID,
		Voters:    make(map[base.ReplicaID]string, len(m.Nodes)),
		NonVoting: make(map[base.ReplicaID]string, len(m.NonVotings)),
		Removed:   make(map[base.ReplicaID]bool, len(m.Removed)),
	}
	for id, addr := range m.Nodes {
		out.Voters[base.ReplicaID(id)] = addr
	}
	for id, addr := range m.NonVotings {
		out.NonVoting[base.ReplicaID(id)] = addr
	}
	for id := range m.Removed {
		out.Removed[base.ReplicaID(id)] = true
	}
	return out, nil
}

// AddReplica adds a voter, which must then be started with Join. version is the current
// Membership.Version.
//
// The voter counts toward the quorum immediately. To keep the shard available while the replica
// catches up, use AddNonVoting and then Promote.
func (s *Shard) AddReplica(ctx context.Context, id base.ReplicaID, addr string, version uint64) error {
	return s.change(ctx, "add", id, addr, func(timeout time.Duration) (*dragonboat.RequestState, error) {
		return s.node.host.RequestAddReplica(uint64(s.id), uint64(id), addr, version, timeout)
	})
}

// AddNonVoting adds a learner, which receives the log but does not vote. It must then be started
// with Join and NonVoting. version is the current Membership.Version.
func (s *Shard) AddNonVoting(ctx context.Context, id base.ReplicaID, addr string, version uint64) error {
	return s.change(ctx, "add", id, addr, func(timeout time.Duration) (*dragonboat.RequestState, error) {
		return s.node.host.RequestAddNonVoting(uint64(s.id), uint64(id), addr, version, timeout)
	})
}

// Promote makes a learner a voter. The address must not change. version is the current
// Membership.Version.
func (s *Shard) Promote(ctx context.Context, id base.ReplicaID, addr string, version uint64) error {
	return s.AddReplica(ctx, id, addr, version)
}

// RemoveReplica removes a replica; its id can never be reused. version is the current
// Membership.Version.
func (s *Shard) RemoveReplica(ctx context.Context, id base.ReplicaID, version uint64) error {
	err := s.change(ctx, "remove", id, s.node.Addr(), func(timeout time.Duration) (*dragonboat.RequestState, error) {
		return s.node.host.RequestDeleteReplica(uint64(s.id), uint64(id), version, timeout)
	})
	if err == nil {
		s.node.followers.removeFollower(s.id, id)
	}
	return err
}

func (s *Shard) change(ctx context.Context, what string, id base.ReplicaID, addr string, begin func(time.Duration) (*dragonboat.RequestState, error)) error {
	if id == 0 || !isAddress(addr) {
		return fmt.Errorf("shard %d: replica %d at %q: want a nonzero id and host:port", s.id, id, addr)
	}
	if err := s.request(ctx, begin); err != nil {
		return fmt.Errorf("%s replica %d: %w", what, id, err)
	}
	return nil
}

package multiraft

import (
	"fmt"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// AdoptShard converts unreplicated partitions into a new shard whose only replica has id 1 and the
// address raftAddr. No Node may have opened the store yet. See store.Tx.AdoptShard for details.
func AdoptShard(tx *store.Tx, shard base.ShardID, raftAddr string, partitions []store.AdoptedPartition) error {
	r := storetype.LogReplica{Shard: shard, Replica: 1}
	return tx.AdoptShard(store.AdoptedShard{Shard: shard, Replica: r.Replica, Partitions: partitions,
		Records: func(index base.RaftIndex, term uint64) (store.AdoptedRecords, error) {
			return soleMemberRecords(r, raftAddr, false, index, term, term, nil)
		}})
}

// soleMemberRecords returns the Raft records of a data shard's only member, whose log starts after the entry with the given
// index and term.
func soleMemberRecords(r storetype.LogReplica, addr string, joined bool, index base.RaftIndex, term, currentTerm uint64, removed []base.ReplicaID) (records store.AdoptedRecords, err error) {
	members := map[uint64]string{uint64(r.Replica): addr}
	b := pb.Bootstrap{Type: pb.OnDiskStateMachine, Join: joined}
	if !joined { // dragonboat compares the record with the arguments of each start
		b.Addresses = members
	}
	records.Bootstrap, err = b.Marshal()
	if err != nil {
		return records, fmt.Errorf("shard %d: encode bootstrap record: %w", r.Shard, err)
	}
	s := pb.Snapshot{
		ShardID: uint64(r.Shard), Type: pb.OnDiskStateMachine,
		Index: uint64(index), OnDiskIndex: uint64(index), Term: term,
		Dummy:      true, // the state is already on disk, so there is no snapshot file
		Membership: pb.Membership{ConfigChangeId: uint64(index), Addresses: members},
	}
	s.Membership.Removed = make(map[uint64]bool)
	for _, id := range removed {
		s.Membership.Removed[uint64(id)] = true
	}
	records.Snapshot, err = s.Marshal()
	if err != nil {
		return records, fmt.Errorf("shard %d: encode Raft snapshot record: %w", r.Shard, err)
	}
	records.State = encodeRaftState(pb.State{Term: currentTerm, Commit: uint64(index)})
	return records, nil
}

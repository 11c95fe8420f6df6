package replication

import (
	"fmt"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// AdoptShard converts unreplicated partitions into a new shard whose only replica has id 1 and the
// address raftAddr. No Node may have opened the store yet. See store.Tx.AdoptShard for details.
func AdoptShard(tx *store.Tx, shard base.ShardID, raftAddr string, partitions []store.AdoptedPartition) error {
	const replica = 1
	members := map[uint64]string{replica: raftAddr}
	return tx.AdoptShard(store.AdoptedShard{Shard: shard, Replica: replica, Partitions: partitions,
		Records: func(index base.RaftIndex, term uint64) (r store.AdoptedRecords, err error) {
			b := pb.Bootstrap{Type: pb.OnDiskStateMachine, Addresses: members}
			if r.Bootstrap, err = b.Marshal(); err != nil {
				return r, fmt.Errorf("shard %d: encode bootstrap record: %w", shard, err)
			}
			s := pb.Snapshot{
				ShardID: uint64(shard), Type: pb.OnDiskStateMachine,
				Index: uint64(index), OnDiskIndex: uint64(index), Term: term,
				Dummy:      true, // the state is already on disk, so there is no snapshot file
				Membership: pb.Membership{ConfigChangeId: uint64(index), Addresses: members},
			}
			if r.Snapshot, err = s.Marshal(); err != nil {
				return r, fmt.Errorf("shard %d: encode Raft snapshot record: %w", shard, err)
			}
			r.State = encodeRaftState(pb.State{Term: term, Commit: uint64(index)})
			return r, nil
		}})
}

package db

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
)

// ShardIDs returns the shards that have applied at least one entry.
func (db *DB) ShardIDs() (out []base.ShardID, err error) {
	defer db.RecoverPanic("reading the shards", &err)
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindShard}, UpperBound: []byte{keys.KindShard + 1}})
	if err != nil {
		return nil, db.ReadError("the shards", err)
	}
	defer func() { err = errors.Join(err, db.ReadError("the shards", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		out = append(out, base.ShardID(binary.BigEndian.Uint64(it.Key()[1:])))
	}
	return out, nil
}

// Replicas returns the replicas that have a bootstrap record, Raft state or log in the store,
// sorted by shard and replica.
func (db *DB) Replicas() ([]storetype.LogReplica, error) {
	if err := db.BeginRead(); err != nil {
		return nil, err
	}
	defer db.EndRead()
	return db.replicasIn([]byte{keys.KindRaftMeta}, []byte{keys.KindRaftMeta + 1}, []byte{keys.KindRaftEntry}, []byte{keys.KindRaftEntry + 1})
}

// ReplicasOf returns the replicas of a shard.
func (db *DB) ReplicasOf(id base.ShardID) ([]storetype.LogReplica, error) {
	return db.replicasIn(keys.Shard(keys.KindRaftMeta, id), keys.ShardEnd(keys.KindRaftMeta, id), keys.Shard(keys.KindRaftEntry, id), keys.ShardEnd(keys.KindRaftEntry, id))
}

// replicasIn returns the replicas that have a key in the given range of keys.KindRaftMeta or of
// keys.KindRaftEntry.
func (db *DB) replicasIn(metaFrom, metaTo, entryFrom, entryTo []byte) (out []storetype.LogReplica, err error) {
	defer db.RecoverPanic("reading Raft logs", &err)
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: metaFrom, UpperBound: metaTo})
	if err != nil {
		return nil, db.ReadError("Raft logs", err)
	}
	defer func() { err = errors.Join(err, db.ReadError("Raft logs", it.Close())) }()
	seen := make(map[storetype.LogReplica]bool)
	collect := func(ok bool) {
		for ok {
			k := it.Key()
			r := storetype.LogReplica{Shard: base.ShardID(binary.BigEndian.Uint64(k[1:])), Replica: base.ReplicaID(binary.BigEndian.Uint64(k[9:]))}
			if !seen[r] {
				seen[r] = true
				out = append(out, r)
			}
			if r.Replica == math.MaxUint64 {
				ok = it.SeekGE(keys.ShardEnd(k[0], r.Shard))
			} else {
				ok = it.SeekGE(keys.Replica(k[0], r.Shard, r.Replica+1))
			}
		}
	}
	collect(it.First())
	if err := it.Error(); err != nil {
		return nil, db.ReadError("Raft logs", err)
	}
	it.SetBounds(entryFrom, entryTo)
	collect(it.First())
	if err := it.Error(); err != nil {
		return nil, db.ReadError("Raft logs", err)
	}
	sortReplicas(out)
	return out, nil
}

func sortReplicas(r []storetype.LogReplica) {
	slices.SortFunc(r, func(a, b storetype.LogReplica) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.Replica, b.Replica))
	})
}

package storetype

import "github.com/leatlog/leat/internal/base"

// LogReplica identifies a replica that has data in the store.
type LogReplica struct {
	Shard   base.ShardID
	Replica base.ReplicaID
}

package raftmeta

import "fmt"

// MetadataVersion determines which commands and encodings the cluster may use (Kafka's
// metadata.version). It is raised only when every broker supports the new version, so that brokers
// of different releases never disagree about a command; see [PlanVersion].
type MetadataVersion uint16

const (
	// MetadataV1 is the first metadata version.
	MetadataV1 MetadataVersion = 1
	// MetadataV2 adds node and group configs.
	MetadataV2 MetadataVersion = 2
	// MetadataV3 adds transactions (see [Image.Transacts]) and bootstrap from a standalone node
	// (see [Found]).
	MetadataV3 MetadataVersion = 3
	// MetadataV4 adds ACLs in extension segments, which earlier builds would ignore; see package
	// access.
	MetadataV4 MetadataVersion = 4
	// MetadataV5 adds no command. A broker that supports it can return after it has lost its vote
	// on the metadata; see [PlanMetadata].
	MetadataV5 MetadataVersion = 5
	// MetadataV6 adds share groups: their records in __consumer_offsets, and their commands and Raft
	// snapshots in data shards. It also adds [ReleaseAddress].
	MetadataV6 MetadataVersion = 6
	// MetadataV7 adds appends that depend on the last record of their partition, and the partition state
	// that tracks it. A broker that supports it also validates key ranges, at any version in use.
	// It also adds tables with a TTL, whose expired rows older builds would return. The appends use flag 2 of
	// the update command, and partition state versions 3 and 4.
	MetadataV7 MetadataVersion = 7
	// MetadataV8 adds one-phase commits in data shards.
	MetadataV8 MetadataVersion = 8
	// MetadataV9 adds tiered storage: Raft snapshots may have references to remote storage.
	MetadataV9 MetadataVersion = 9
	// MetadataV10 adds actions on jobs, paused queues, queues with a single attempt, and schedules.
	// It adds no command, but older leaders would ignore those features.
	MetadataV10 MetadataVersion = 10
	// MetadataV11 adds [DeleteShard] and [LoseMetadata].
	MetadataV11 MetadataVersion = 11
	// MetadataV12 adds event streams. It adds no command, but older leaders would let any client overwrite an event.
	MetadataV12 MetadataVersion = 12

	// MetadataVersionMin and MetadataVersionMax are the range of versions that this build supports.
	MetadataVersionMin = MetadataV1
	MetadataVersionMax = MetadataV12
	// MetadataVersionBaseline is the highest version of the previous release. Every live node must support it, and the
	// controller raises the cluster to it. A later version waits for its first use, because it ends rollbacks.
	MetadataVersionBaseline = MetadataV11
)

// Settings holds the cluster-wide settings.
type Settings struct {
	// ShardsPerFactor is the number of shared shards per replication factor. They are created as
	// partitions need them. The default, 12, is a minimum: it stands for four per node in clusters
	// of more than three nodes, unless the plan is made on [Image.WithFixedShards].
	ShardsPerFactor int
	// DefaultReplicationFactor applies to topics that do not specify a factor
	// (default.replication.factor). Default 3.
	DefaultReplicationFactor int
	// MinInsyncReplicas applies to topics that do not set min.insync.replicas. Default 1.
	MinInsyncReplicas int
	// MetadataVersion is the version in use. It never decreases.
	MetadataVersion MetadataVersion
	// GrowTo is the target replication factor of PlanGrowth, or 0 if there is none.
	GrowTo int
}

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() Settings {
	return Settings{ShardsPerFactor: defaultShardsPerFactor, DefaultReplicationFactor: 3, MinInsyncReplicas: 1, MetadataVersion: MetadataV1}
}

// Setting identifies one of the Settings in a command. Its values are persisted.
type Setting uint8

// The cluster settings.
const (
	SettingShardsPerFactor          Setting = 1
	SettingDefaultReplicationFactor Setting = 2
	SettingMinInsyncReplicas        Setting = 3
	SettingMetadataVersion          Setting = 4
)

const (
	defaultShardsPerFactor = 12
	// shardsPerNode is the default number of shared shards per node and replication factor. With
	// four, a node that leads one shard more than the mean leads at most 1.25 times the mean.
	shardsPerNode = 4

	shardsPerFactorMax   = 1024
	replicationFactorMax = 64
)

// String returns the setting's property name.
func (s Setting) String() string {
	switch s {
	case SettingShardsPerFactor:
		return "leat.shards.per.factor"
	case SettingDefaultReplicationFactor:
		return "default.replication.factor"
	case SettingMinInsyncReplicas:
		return "min.insync.replicas"
	case SettingMetadataVersion:
		return "metadata.version"
	}
	return fmt.Sprintf("Setting(%d)", uint8(s))
}

// highest returns the maximum value of the setting, or 0 if the setting is unknown. The minimum is
// always 1.
func (s Setting) highest() uint64 {
	switch s {
	case SettingShardsPerFactor:
		return shardsPerFactorMax
	case SettingDefaultReplicationFactor, SettingMinInsyncReplicas:
		return replicationFactorMax
	case SettingMetadataVersion:
		return 1<<16 - 1
	}
	return 0
}

func (s *Settings) encode(e *encoder) {
	e.uvarint(uint64(s.ShardsPerFactor))
	e.uvarint(uint64(s.DefaultReplicationFactor))
	e.uvarint(uint64(s.MinInsyncReplicas))
	e.uvarint(uint64(s.MetadataVersion))
}

func decodeSettings(d *decoder) Settings {
	return Settings{
		ShardsPerFactor:          int(d.int32()),
		DefaultReplicationFactor: int(d.int32()),
		MinInsyncReplicas:        int(d.int32()),
		MetadataVersion:          takeNumber[MetadataVersion](d),
	}
}

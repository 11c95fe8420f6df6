package properties

import (
	"encoding/json"
	"fmt"
	"math"
	"time"
)

// Retention of the committed offsets of an empty group.
const (
	OffsetsRetention         = "offsets.retention.minutes"
	RestoredOffsetsRetention = "leat.restored.offsets.retention.minutes"
)

// Throttle rates for the traffic between nodes that rebuilds replicas.
const (
	LeaderRate   = "leader.replication.throttled.rate"
	FollowerRate = "follower.replication.throttled.rate"
)

// Node properties that Kafka does not have. These are in the cluster metadata, so every node can
// report them for all nodes.
const (
	Draining      = "leat.node.draining" // writable; true drains the node
	DrainObstacle = "leat.node.draining.obstacle"
	NodeShards    = "leat.node.shards"
	RaftAddress   = "leat.node.raft.address" // a joining node reads it
)

// DrainWait returns why a draining node with these values of NodeShards and DrainObstacle is not empty yet, or "" if it is.
func DrainWait(shards int, obstacle string) string {
	if obstacle != "" || shards <= 0 {
		return obstacle
	}
	return fmt.Sprintf("its replicas are being copied to other nodes (shards left: %d)", shards)
}

// The state of the queried node, for mirrors. These are topic properties, so that they need no ACL on the cluster.
const (
	NodeTime     = "leat.node.time.ms"
	NodeDiskFull = "leat.node.disk.full"
)

// Node properties that Kafka does not have, and that only the node itself serves.
const (
	Transfers = "leat.node.transfers" // snapshot transfers, as a JSON list
	Alerts    = "leat.node.troubles"  // ClusterInfo.Alerts, as a JSON list
	// Remote has the node's RemoteMetrics, as a JSON object. A node without a bucket lacks it.
	Remote = "leat.node.remote"
	// Policy has the stored deletion policy, as a JSON object.
	Policy = "leat.node.policy"
	// Authentication has the stored requirement that clients authenticate, as a JSON object.
	Authentication = "leat.node.authentication"
	// Encrypted is true if the node's directory is encrypted.
	Encrypted = "leat.node.encrypted"
	// ShardBytes has the ShardInfo.Bytes of the node's data shards, as a JSON object keyed by shard.
	ShardBytes = "leat.node.shard.bytes"
	// MetadataVoters has the nodes that vote on the metadata, as a JSON list.
	MetadataVoters = "leat.node.metadata.voters"
	// Versions has the version of leat of each node that reports one, as a JSON object keyed by node.
	Versions = "leat.node.versions"
	// LastUpdate lets a backup detect an update between its requests.
	LastUpdate = "leat.node.last.update"
	// HoldCommits is not stored. If requested by name it is described with an empty value, which
	// signals that it is supported.
	HoldCommits = "leat.node.hold.commits"
)

// MetadataVersion is the cluster's metadata version. Each node describes it. Setting it to LatestVersion
// as a cluster-wide default raises the version, and stores no property.
const (
	MetadataVersion = "leat.metadata.version"
	LatestVersion   = "latest"
)

// LastBackup is the cluster's last backup to a bucket, a [Backup] in JSON. It is only a cluster-wide default.
const LastBackup = "leat.backup.last"

// Backup is the value of LastBackup.
type Backup struct {
	Time    time.Time `json:"time"`
	EveryMs int64     `json:"every_ms"` // 0 if it is not scheduled
}

// Every returns the period of the schedule, or 0.
func (b Backup) Every() time.Duration { return time.Duration(b.EveryMs) * time.Millisecond }

// ParseBackup parses a value of LastBackup, and reports whether it is valid.
func ParseBackup(value string) (b Backup, ok bool) {
	err := json.Unmarshal([]byte(value), &b)
	return b, err == nil && b.Time.Unix() > 0 && b.EveryMs >= 0 && b.EveryMs <= math.MaxInt64/int64(time.Millisecond)
}

func checkBackup(value string) (rule string) {
	if _, ok := ParseBackup(value); !ok {
		return `must be JSON such as {"time":"2026-01-02T15:04:05Z","every_ms":300000}, with a time after 1970 and every_ms from 0`
	}
	return ""
}

// Nodes lists the dynamic node properties, sorted by name.
var Nodes = []Property{
	ignored("background.threads", Int, "10", "", "The number of threads for background work.").atLeast(1),
	ignored("follower.fetch.last.tiered.offset.enable", Boolean, "false", "",
		"Whether a new replica starts at the last tiered offset."),
	stored(FollowerRate, Long, "", "",
		"The maximum bytes per second that the node receives to rebuild replicas. Values below 128 KiB are "+
			"treated as 128 KiB.").atLeast(0),
	stored(LeaderRate, Long, "", "",
		"The maximum bytes per second that the node sends to rebuild replicas. Values below 128 KiB are "+
			"treated as 128 KiB.").atLeast(0),
	stored(LastBackup, String, "", "",
		"The time and period of the last backup that leat cluster backup uploaded to a bucket. Deleting it clears the alert "+
			"about an overdue backup.").withCheck(checkBackup),
	ignored("log.cleaner.dedupe.buffer.size", Long, "134217728", "", "The memory for deduplicating keys during compaction.").atLeast(1),
	ignored("log.cleaner.io.buffer.load.factor", Double, "0.9", "", "The load factor of compaction's deduplication buffer."),
	ignored("log.cleaner.io.buffer.size", Int, "524288", "", "The memory for compaction's I/O buffers.").atLeast(0),
	ignored("log.cleaner.threads", Int, "1", "", "The number of compaction threads.").atLeast(0),
	ignored("log.index.interval.bytes", Int, "4096", "", "The number of bytes between entries of a segment's index.").atLeast(0),
	ignored("log.index.size.max.bytes", Int, "10485760", "", "The maximum size of a segment's index.").atLeast(4),
	ignored("log.preallocate", Boolean, "false", "", "Whether the file of a new segment is preallocated."),
	ignored("log.segment.delete.delay.ms", Long, "60000", "", "How long the file of a deleted segment stays on disk.").atLeast(0),
	ignored("num.io.threads", Int, "8", "", "The number of threads that process requests.").atLeast(1),
	ignored("num.network.threads", Int, "3", "", "The number of threads that read requests and write responses.").atLeast(1),
	ignored("num.recovery.threads.per.data.dir", Int, "2", "", "The number of threads per data directory for recovery at startup and flushing at shutdown.").atLeast(1),
	ignored("num.replica.fetchers", Int, "1", "", "The number of threads that fetch from each leader.").atLeast(1),
	ignored("replica.alter.log.dirs.io.max.bytes.per.second", Long, unlimited, "",
		"The maximum rate at which replicas move between a node's data directories. A leat node has only one.").atLeast(0),
}

var nodes = index(Nodes)

// Node returns the dynamic node property with the given name, or nil.
func Node(name string) *Property { return nodes[name] }

// nodeDocs documents the read-only and static node properties. The types are those that Kafka
// reports.
var nodeDocs = index(append(settingDocs(), []Property{
	used("group.coordinator.rebalance.protocols", List, "", "The enabled rebalance protocols."),
	used("inter.broker.protocol.version", String, "", "The Kafka release whose protocol the node implements, for tools that check it."),
	used(Draining, Boolean, "", "Whether the node is being drained: its replicas are moved to other nodes."),
	used(DrainObstacle, String, "", "What blocks the node's drain from completing."),
	used(HoldCommits, Boolean, "", "If set to true, the node suspends commits of transactions and updates for one second, for a backup. "+
		"The value is not stored."),
	used(LastUpdate, String, "", "Changes with each update that commits without a Kafka transaction, in a partition that the node leads. It is empty if that is unknown."),
	used(MetadataVersion, Int, "", "The cluster's metadata version. Setting it to \"latest\" for all nodes finalizes an upgrade."),
	used(MetadataVoters, String, "", "The nodes that vote on the cluster's metadata."),
	used(Policy, String, "", "The settings that govern deletion and are stored with the data."),
	used(RaftAddress, String, "", "The address at which other nodes reach this node."),
	used(Remote, String, "", "The state of the node's continuous backup and tiered storage. A node without a bucket lacks this property."),
	used(NodeShards, Int, "", "The number of shards (Raft groups of partitions) with a replica on the node."),
	used(Authentication, String, "", "The stored requirement that clients authenticate, which backups keep."),
	used(Encrypted, Boolean, "", "Whether the node's directory is encrypted."),
	used(ShardBytes, String, "", "The size of each shard with a replica on the node, or -1 if it is unknown."),
	used(Alerts, String, "", "The node's current faults: losses that are being repaired or that need an operator."),
	used(Transfers, String, "", "The progress of the replica transfers that the node sends and receives."),
	used(Versions, String, "", "The version of leat that each node runs, or ran when it was last up. Nodes of 0.5.0 or earlier are omitted."),
	used(RestoredOffsetsRetention, Int, "", "The offsets.retention.minutes of the source of a backup that an earlier release restored. The deletion policy starts from it."),
}...))

// ofTopics maps the node properties that provide topic defaults to the topic properties, whose type
// and documentation they share.
var ofTopics = func() table {
	t := make(table)
	for i := range Topics {
		if p := &Topics[i]; p.Node != "" {
			t[p.Node] = p
		}
	}
	return t
}()

// OfNode returns the definition of any property that a node describes, or nil.
func OfNode(name string) *Property {
	for _, t := range []table{nodes, nodeDocs, ofTopics} {
		if p := t[name]; p != nil {
			return p
		}
	}
	return nil
}

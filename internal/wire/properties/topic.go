package properties

import (
	"math"
	"strconv"
	"strings"
)

// unlimited is the value of a disabled limit.
const unlimited = "9223372036854775807"

// Topics lists the topic properties, sorted by name: all those of Kafka 4.4, some that Kafka
// removed but clients still set, and leat's own.
var Topics = []Property{
	used("cleanup.policy", List, "log.cleanup.policy",
		"The cleanup policy for old records: delete removes them by age and size, and compact keeps the "+
			"latest record of each key. Both may be set."),
	ignored("compression.gzip.level", Int, "-1", "compression.gzip.level",
		"The compression level if the topic's compression.type is gzip.").withCheck(gzipLevel),
	ignored("compression.lz4.level", Int, "9", "compression.lz4.level",
		"The compression level if the topic's compression.type is lz4.").within(1, 17),
	used("compression.type", String, "compression.type",
		"The codec for stored batches: uncompressed, gzip, snappy, lz4 or zstd, or producer to keep the "+
			"producer's codec."),
	ignored("compression.zstd.level", Int, "3", "compression.zstd.level",
		"The compression level if the topic's compression.type is zstd.").within(-131072, 22),
	used("delete.retention.ms", Long, "log.cleaner.delete.retention.ms",
		"How long compaction retains a tombstone after first encountering it."),
	ignored("errors.deadletterqueue.group.enable", Boolean, "false", "",
		"Whether share groups may use the topic for dead letters (KIP-1191). In leat they may use any topic whose "+
			"name begins with "+DeadLetterPrefix+" if the ACLs allow it.").old(),
	ignored("file.delete.delay.ms", Long, "60000", "log.segment.delete.delay.ms",
		"How long the file of a deleted segment stays on disk.").atLeast(0),
	stored("flush.messages", Long, unlimited, "log.flush.interval.messages",
		"The maximum number of records between fsyncs. Any value is satisfied: leat fsyncs before every acknowledgement.").atLeast(1),
	stored("flush.ms", Long, unlimited, "",
		"The maximum time before a record is fsynced. Any value is satisfied: leat fsyncs before every acknowledgement.").atLeast(0),
	throttled("follower.replication.throttled.replicas",
		"The replicas, as partition:node or * for all, that follower.replication.throttled.rate is meant "+
			"for. The rate applies to all replica transfers that a node receives."),
	ignored("index.interval.bytes", Int, "4096", "log.index.interval.bytes",
		"The number of bytes between entries of a segment's index.").atLeast(0),
	throttled("leader.replication.throttled.replicas",
		"The replicas, as partition:node or * for all, that leader.replication.throttled.rate is meant for. "+
			"The rate applies to everything that a node sends to new replicas."),
	used("leat.dedicated.shards", Int, "",
		"The number of Raft groups dedicated to this topic's partitions, or -1 for none. It takes effect at "+
			"topic creation."),
	stored("leat.key.json.type", String, "", "",
		"The type of the keys if leat.key.shape is json, such as {User string, Day number}. A program with another type cannot open the topic.").old(),
	stored("leat.key.shape", String, "", "",
		"The type of the keys, such as int64 or (User string, At time), by which leat's tools show and parse them. A table rejects other keys.").old(),
	used("leat.partition.shards", List, "",
		"The Raft group of each partition."),
	stored("leat.remote.storage.disabled", Boolean, "false", "",
		"Set by leat once remote.storage.enable was turned off. The topic cannot be compacted.").old(),
	used("leat.row.ttl.ms", Long, "",
		"How long after its timestamp a row of a table expires, unless it has a leat-expires-at header. With -1, "+
			"only rows with that header expire. With 0, none do.").withDefault("0"),
	used("leat.table", Boolean, "",
		"Whether the topic is a table, in which the latest record of each key can be looked up as a row.").withDefault("false"),
	stored("leat.value.shape", String, "", "",
		"The type of the values, such as int64 or (Calls int64, Last time), by which leat's tools show and parse them.").old(),
	used("local.retention.bytes", Long, "log.local.retention.bytes",
		"With tiered storage, the size above which a partition's oldest records move to the bucket, or -2 for retention.bytes.").withDefault("-2"),
	used("local.retention.ms", Long, "log.local.retention.ms",
		"With tiered storage, how long records stay on disk before they move to the bucket, or -2 for retention.ms.").withDefault("-2"),
	used("max.compaction.lag.ms", Long, "log.cleaner.max.compaction.lag.ms",
		"The maximum time a record waits for compaction, regardless of min.cleanable.dirty.ratio."),
	ignored("max.decompressed.message.bytes", Int, "2147483639", "",
		"The maximum size of one record after decompression.").
		allow("leat has no such limit for a topic; max.message.bytes limits the size of a compressed batch", "2147483639").old(),
	used("max.message.bytes", Int, "message.max.bytes",
		"The maximum size of a record batch, after compression and including its header."),
	ignored("message.downconversion.enable", Boolean, "true", "",
		"Whether records are converted to older formats for old clients.").old(),
	ignored("message.format.version", String, "3.0-IV1", "",
		"The format of stored records, which is always the newest.").old(),
	used("message.timestamp.after.max.ms", Long, "log.message.timestamp.after.max.ms",
		"How far a producer's timestamp may be ahead of the node's clock."),
	used("message.timestamp.before.max.ms", Long, "log.message.timestamp.before.max.ms",
		"How far a producer's timestamp may be behind the node's clock."),
	ignored("message.timestamp.difference.max.ms", Long, unlimited, "",
		"How far a producer's timestamp may differ from the node's clock.").
		allow("it was replaced by message.timestamp.before.max.ms and message.timestamp.after.max.ms", unlimited).old(),
	used("message.timestamp.type", String, "log.message.timestamp.type",
		"The source of record timestamps: CreateTime for the producer's clock, or LogAppendTime for the node's."),
	used("min.cleanable.dirty.ratio", Double, "log.cleaner.min.cleanable.ratio",
		"The fraction of a partition that must have been written since the last compaction for the next one to start."),
	used("min.compaction.lag.ms", Long, "log.cleaner.min.compaction.lag.ms",
		"The minimum time a record remains uncompacted."),
	used("min.insync.replicas", Int, "min.insync.replicas",
		"The minimum number of in-sync replicas for a write with acks=all."),
	ignored("preallocate", Boolean, "false", "log.preallocate",
		"Whether the file of a new segment is preallocated."),
	ignored("remote.copy.lag.bytes", Long, "-1", "",
		"How many newer bytes a record needs before it is copied to tiered storage. leat copies it when local.retention.bytes is exceeded.").atLeast(-1).old(),
	ignored("remote.copy.lag.ms", Long, "0", "",
		"How old a record must be before it is copied to tiered storage. leat copies it when local.retention.ms expires.").atLeast(-1).old(),
	used("remote.log.copy.disable", Boolean, "",
		"Whether no further records move to tiered storage. Those that are there stay readable.").withDefault("false"),
	used("remote.log.delete.on.disable", Boolean, "",
		"Whether remote.storage.enable may be turned off, which deletes the records in tiered storage.").withDefault("false"),
	used("remote.storage.enable", Boolean, "",
		"Whether records move to the bucket when the local retention expires (tiered storage).").withDefault("false"),
	used("retention.bytes", Long, "log.retention.bytes",
		"The size above which a partition's oldest records are deleted, or -1 for no limit."),
	used("retention.ms", Long, "log.retention.ms",
		"The minimum time for which records are retained, or -1 for no limit."),
	used("segment.bytes", Int, "log.segment.bytes",
		"The size of the newest part of a partition that background compaction skips."),
	ignored("segment.index.bytes", Int, "10485760", "log.index.size.max.bytes",
		"The maximum size of a segment's index.").atLeast(4),
	ignored("segment.jitter.ms", Long, "0", "log.roll.jitter.ms",
		"The maximum random jitter subtracted from segment.ms.").atLeast(0),
	used("segment.ms", Long, "log.roll.ms",
		"The age up to which background compaction skips the newest part of a partition."),
	ignored("unclean.leader.election.enable", Boolean, "false", "unclean.leader.election.enable",
		"Whether a replica that lacks acknowledged records may become the leader.").
		allow("to prevent data loss, a replica that lacks acknowledged records never becomes the leader", "false"),
}

var topics = index(Topics)

// Topic returns the topic property with the given name, or nil.
func Topic(name string) *Property { return topics[name] }

// throttled defines a list of throttled replicas. The list is stored but unused, because the
// corresponding rate applies to all replicas.
func throttled(name, doc string) Property {
	return stored(name, List, "", "", doc).withCheck(func(value string) string {
		if value == "*" {
			return ""
		}
		for _, e := range Split(value) {
			partition, node, ok := strings.Cut(e, ":")
			if !ok || !isNumber(partition) || !isNumber(node) {
				return "must be * or a list of partition:node, such as 0:1,1:2"
			}
		}
		return ""
	})
}

func isNumber(s string) bool {
	n, err := strconv.ParseInt(s, 10, 64)
	return err == nil && n >= 0 && n <= math.MaxInt32
}

func gzipLevel(value string) string {
	if n, _ := strconv.Atoi(value); n == -1 || n >= 1 && n <= 9 {
		return ""
	}
	return "must be from 1 to 9, or -1 for gzip's own default"
}

// Inheritable reports whether a topic property has a broker default and an effect in leat.
func Inheritable(name string) bool {
	p := Topic(name)
	return p != nil && p.Node != "" && !p.Idle
}

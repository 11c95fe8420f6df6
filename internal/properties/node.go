package properties

import "time"

// How long the committed offsets of an empty group are kept.
const (
	OffsetsRetention         = "offsets.retention.minutes"
	RestoredOffsetsRetention = "leat.restored.offsets.retention.minutes"
	DefaultOffsetsRetention  = 7 * 24 * time.Hour
)

// Rates that bound what nodes send each other to make replicas anew.
const (
	LeaderRate   = "leader.replication.throttled.rate"
	FollowerRate = "follower.replication.throttled.rate"
)

// Nodes are the properties of nodes that can be set while they run, by name.
var Nodes = []Property{
	idle("background.threads", Int, "10", "", "How many threads do background work.").from(1),
	idle("follower.fetch.last.tiered.offset.enable", Boolean, "false", "",
		"Whether a new replica begins where remote storage ends."),
	kept(FollowerRate, Long, "", "",
		"How many bytes a second the node receives at most for replicas that are made anew. Below 128 KiB it counts as that.").from(0),
	kept(LeaderRate, Long, "", "",
		"How many bytes a second the node sends at most for replicas that are made anew. Below 128 KiB it counts as that.").from(0),
	idle("log.cleaner.dedupe.buffer.size", Long, "134217728", "", "The memory in which compaction keeps keys.").from(1),
	idle("log.cleaner.io.buffer.load.factor", Double, "0.9", "", "How full the table of keys may be that compaction uses."),
	idle("log.cleaner.io.buffer.size", Int, "524288", "", "The memory with which compaction reads and writes.").from(0),
	idle("log.cleaner.threads", Int, "1", "", "How many threads compact.").from(0),
	idle("log.index.interval.bytes", Int, "4096", "", "How many bytes lie between two entries of a segment's index.").from(0),
	idle("log.index.size.max.bytes", Int, "10485760", "", "How large a segment's index may grow.").from(4),
	idle("log.preallocate", Boolean, "false", "", "Whether the file of a new segment gets its whole size at once."),
	idle("log.segment.delete.delay.ms", Long, "60000", "", "How long a file of a removed part of the log stays on disk.").from(0),
	idle("num.io.threads", Int, "8", "", "How many threads serve requests.").from(1),
	idle("num.network.threads", Int, "3", "", "How many threads read requests and write answers.").from(1),
	idle("num.recovery.threads.per.data.dir", Int, "2", "", "How many threads look after a directory when the node starts and stops.").from(1),
	idle("num.replica.fetchers", Int, "1", "", "How many threads fetch from each leader.").from(1),
	idle("replica.alter.log.dirs.io.max.bytes.per.second", Long, never, "",
		"How fast replicas move between the directories of a node, which has one here.").from(0),
}

var nodes = index(Nodes)

// Node returns the property of nodes with that name that can be set while they run, or nil.
func Node(name string) *Property { return nodes[name] }

// nodeDocs has what can only be read of a node, or is set where it is configured. Types are
// those that Kafka tells.
var nodeDocs = index([]Property{
	used("auto.create.topics.enable", Boolean, "", "Whether a topic is made when somebody first uses it."),
	used("broker.heartbeat.interval.ms", Int, "", "The time between two signs of life of a node."),
	used("broker.rack", String, "", "Where the node is: replicas of a partition are spread over racks."),
	used("broker.session.timeout.ms", Int, "", "After how long without a sign of life a node is taken for dead."),
	used("connections.max.idle.ms", Long, "", "After how long without a request a connection is closed."),
	used("default.replication.factor", Int, "", "How many replicas the partitions of a topic have that says nothing else."),
	used("fetch.max.bytes", Int, "", "How much a node puts into one answer to a Fetch."),
	used("group.consumer.heartbeat.interval.ms", Int, "", "The time between two heartbeats of a group's member."),
	used("group.consumer.max.size", Int, "", "How many members a group may have."),
	used("group.consumer.session.timeout.ms", Int, "", "After how long without a heartbeat a member is taken for dead."),
	used("group.coordinator.rebalance.protocols", List, "", "The protocols that groups may speak."),
	used("group.initial.rebalance.delay.ms", Int, "", "How long an empty group of the classic protocol waits for more members."),
	used("group.max.session.timeout.ms", Int, "", "The longest session timeout that a member of the classic protocol may ask for."),
	used("group.min.session.timeout.ms", Int, "", "The shortest session timeout that a member of the classic protocol may ask for."),
	used("inter.broker.protocol.version", String, "", "The release of Kafka whose protocol the node speaks, for tools that ask."),
	used("leat.node.draining", Boolean, "", "Whether the node is to hand its replicas to others."),
	used("leat.node.draining.obstacle", String, "", "What keeps a node that drains from handing over the rest."),
	used("leat.node.hold.commits", Boolean, "", "Set to true, the node commits no transaction and no update for a second, for a backup. It is not kept."),
	used("leat.node.last.update", String, "", "Of a Log without a cluster: changes with each update, and is empty while one is stored."),
	used("leat.node.raft.address", String, "", "Where the other nodes reach this one."),
	used("leat.node.shards", Int, "", "How many groups of partitions have a replica on the node."),
	used("leat.node.troubles", String, "", "What was lost and is made good, or waits for somebody."),
	used("leat.node.transfers", String, "", "How far the replicas are that the node sends and receives."),
	used(RestoredOffsetsRetention, Int, "", "The offsets.retention.minutes of the source of a restored backup. It applies to nodes that set none."),
	used("log.cleaner.backoff.ms", Long, "", "The time between two looks at what can be compacted."),
	used("log.cleaner.io.max.bytes.per.second", Double, "", "How fast compaction reads and writes."),
	used("log.dirs", List, "", "The directory of the node."),
	used("log.retention.check.interval.ms", Long, "", "The time between two looks at what retention removes."),
	used("max.connections", Int, "", "How many connections the node takes."),
	used("max.connections.per.ip", Int, "", "How many connections the node takes from one address."),
	used("node.id", Int, "", "The number of the node."),
	used("num.partitions", Int, "", "How many partitions a topic has that says nothing else."),
	used(OffsetsRetention, Int, "", "For how long the offsets of an empty group are kept."),
	used("offsets.topic.num.partitions", Int, "", "How many partitions the topic of committed offsets has."),
	used("producer.id.expiration.ms", Int, "", "For how long the sequence of a silent producer is remembered."),
	used("socket.request.max.bytes", Int, "", "How large a request may be."),
})

// Of a node: the defaults of topics have the type and the documentation of the topics' own.
var ofTopics = func() table {
	t := make(table)
	for i := range Topics {
		if p := &Topics[i]; p.Node != "" {
			t[p.Node] = p
		}
	}
	return t
}()

// OfNode returns what is known of any property that a node tells, or nil.
func OfNode(name string) *Property {
	for _, t := range []table{nodes, nodeDocs, ofTopics} {
		if p := t[name]; p != nil {
			return p
		}
	}
	return nil
}

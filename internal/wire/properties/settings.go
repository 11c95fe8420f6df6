package properties

import (
	"fmt"
	"iter"
	"reflect"
	"strings"
	"time"
)

// A Setting is a static setting of a node, with its names in the library, in leat serve and in Kafka.
type Setting struct {
	// Field is the path of a field of leat.Config, unless it starts with the type KafkaLimits or KafkaAccess.
	Field string
	Flag  string // without the dashes
	Name  string // Kafka's broker property, or "" if there is none
	Unit  string // of the property, if the field is a duration: "ms" or "m"

	// Joint is true if the property is not simply another name for the flag, because its effect depends on other
	// properties, as for listeners and security.
	Joint bool
	// Described is true if DescribeConfigs reports the field's value as it is; see [Describe].
	Described bool
	// Type and Doc are what DescribeConfigs reports about the property, if it knows it.
	Type Type
	Doc  string
}

// Settings is the source of the names in leat serve's help, errors and config files, in DescribeConfigs, and in the
// manual's configuration mapping. Topic defaults are in [Topics]. It must not be modified.
var Settings = []Setting{
	{Field: "Dir", Flag: "dir", Name: "log.dirs", Joint: true, Described: true,
		Type: List, Doc: "The node's data directory."},
	{Field: "InMemory", Flag: "in-memory"},
	{Field: "WaitForLock", Flag: "wait-for-lock"},
	{Field: "Socket", Flag: "socket"},
	{Field: "AutoCreateTopics", Flag: "auto-create-topics", Name: "auto.create.topics.enable", Described: true,
		Type: Boolean, Doc: "Whether a topic is created automatically on first use."},
	{Field: "DisableTopicDeletion", Flag: "delete-topics", Name: "delete.topic.enable", Joint: true},
	{Field: "TopicDefaults.Partitions", Flag: "default-partitions", Name: "num.partitions", Described: true,
		Type: Int, Doc: "The default number of partitions per topic."},
	{Field: "ResetDeletionPolicy", Flag: "reset-deletion-policy"},
	{Field: "RetentionCheckInterval", Flag: "retention-check-interval", Name: "log.retention.check.interval.ms", Unit: "ms", Described: true,
		Type: Long, Doc: "The interval between retention checks."},
	{Field: "CompactionInterval", Flag: "compaction-interval", Name: "log.cleaner.backoff.ms", Unit: "ms", Described: true,
		Type: Long, Doc: "The interval between checks for partitions to compact."},
	{Field: "CompactionBytesPerSecond", Flag: "compaction-bytes-per-second", Name: "log.cleaner.io.max.bytes.per.second",
		Type: Double, Doc: "The maximum I/O rate of compaction, in bytes per second."},
	{Field: "ScrubBytesPerSecond", Flag: "scrub-bytes-per-second"},
	{Field: "ProducerIDExpiration", Flag: "producer-id-expiration", Name: "producer.id.expiration.ms", Unit: "ms",
		Type: Int, Doc: "How long the sequence state of an inactive producer is retained."},
	{Field: "MaxTransactionTimeout", Flag: "max-transaction-timeout", Name: "transaction.max.timeout.ms", Unit: "ms"},
	{Field: "MemoryBudget", Flag: "memory-budget"},
	{Field: "CacheBytes", Flag: "cache-bytes"},
	{Field: "TailCacheBytes", Flag: "tail-cache-bytes"},
	{Field: "MemTableBytes", Flag: "memtable-bytes"},

	{Field: "Remote.Bucket", Flag: "bucket"},
	{Field: "Remote.Interval", Flag: "bucket-interval"},
	{Field: "Remote.Retention", Flag: "bucket-retention"},
	{Field: "Remote.Name", Flag: "bucket-name"},
	{Field: "Remote.ReadOnly", Flag: "bucket-read-only"},
	{Field: "Remote.TakeOver", Flag: "bucket-take-over"},
	{Field: "EndBackup", Flag: "end-backup"},

	{Field: "Groups.HeartbeatInterval", Flag: "group-heartbeat-interval", Name: "group.consumer.heartbeat.interval.ms", Unit: "ms", Described: true,
		Type: Int, Doc: "The heartbeat interval for group members."},
	{Field: "Groups.SessionTimeout", Flag: "group-session-timeout", Name: "group.consumer.session.timeout.ms", Unit: "ms", Described: true,
		Type: Int, Doc: "The time without a heartbeat after which a group member is removed."},
	{Field: "Groups.MaxMembers", Flag: "group-max-members", Name: "group.consumer.max.size",
		Type: Int, Doc: "The maximum number of members in a group."},
	{Field: "Groups.InitialRebalanceDelay", Flag: "group-initial-rebalance-delay", Name: "group.initial.rebalance.delay.ms", Unit: "ms",
		Type: Int, Doc: "How long an empty classic group waits for more members."},
	{Field: "Groups.MinSessionTimeout", Flag: "group-min-session-timeout", Name: "group.min.session.timeout.ms", Unit: "ms", Described: true,
		Type: Int, Doc: "The minimum session timeout that a member of a classic group may request."},
	{Field: "Groups.MaxSessionTimeout", Flag: "group-max-session-timeout", Name: "group.max.session.timeout.ms", Unit: "ms", Described: true,
		Type: Int, Doc: "The maximum session timeout that a member of a classic group may request."},
	{Field: "Groups.OffsetsPartitions", Flag: "offsets-partitions", Name: "offsets.topic.num.partitions", Described: true,
		Type: Int, Doc: "The number of partitions of the committed offsets topic."},
	{Field: "Groups.OffsetsRetention", Flag: "offsets-retention", Name: OffsetsRetention, Unit: "m",
		Type: Int, Doc: "How long the committed offsets of an empty group are retained."},

	{Field: "Cluster.NodeID", Flag: "node-id", Name: "node.id", Joint: true,
		Type: Int, Doc: "The node's ID."},
	{Field: "Cluster.ClusterID", Flag: "cluster-id", Name: "cluster.id"},
	{Field: "Cluster.Rack", Flag: "rack", Name: "broker.rack", Described: true,
		Type: String, Doc: "The node's rack. The replicas of a partition are spread across racks."},
	{Field: "Cluster.ClientListen", Flag: "listen", Name: "listeners", Joint: true},
	{Field: "Cluster.ClientAddr", Flag: "advertise", Name: "advertised.listeners", Joint: true},
	{Field: "Cluster.Listeners", Flag: "listener"},
	{Field: "Cluster.RaftListen", Flag: "raft-listen"},
	{Field: "Cluster.RaftAddr", Flag: "raft-advertise"},
	{Field: "Cluster.MovedFrom", Flag: "moved-from"},
	{Field: "Cluster.Seeds", Flag: "seeds", Name: "controller.quorum.voters", Joint: true},
	{Field: "Cluster.Join", Flag: "join"},
	{Field: "Cluster.ReplicationFactor", Flag: "replication-factor", Name: "default.replication.factor",
		Type: Int, Doc: "The default replication factor of topics."},
	{Field: "Cluster.ShardsPerFactor", Flag: "shards-per-factor"},
	{Field: "Cluster.HeartbeatInterval", Flag: "node-heartbeat-interval", Name: "broker.heartbeat.interval.ms", Unit: "ms", Described: true,
		Type: Int, Doc: "The interval between a node's heartbeats."},
	{Field: "Cluster.SessionTimeout", Flag: "node-session-timeout", Name: "broker.session.timeout.ms", Unit: "ms", Described: true,
		Type: Int, Doc: "The time without a heartbeat after which a node is fenced."},
	{Field: "Cluster.SnapshotBytesPerSecond", Flag: "snapshot-bytes-per-second", Name: LeaderRate},
	{Field: "Cluster.ReplaceAfter", Flag: "replace-after"},
	{Field: "Cluster.Insecure", Flag: "insecure"},

	{Field: "KafkaLimits.Connections", Flag: "max-connections", Name: "max.connections", Joint: true, Described: true,
		Type: Int, Doc: "The maximum number of connections to the node."},
	{Field: "KafkaLimits.ConnectionsPerAddr", Flag: "max-connections-per-address", Name: "max.connections.per.ip", Joint: true, Described: true,
		Type: Int, Doc: "The maximum number of connections to the node from one address."},
	{Field: "KafkaLimits.InFlight", Flag: "max-in-flight"},
	{Field: "KafkaLimits.FetchSessions", Flag: "max-fetch-sessions", Name: "max.incremental.fetch.session.cache.slots"},
	{Field: "KafkaLimits.ShareSessions", Flag: "max-share-sessions", Name: "group.share.max.share.sessions"},
	{Field: "KafkaLimits.RequestBytes", Flag: "max-request-bytes", Name: "socket.request.max.bytes", Described: true,
		Type: Int, Doc: "The maximum size of a request."},
	{Field: "KafkaLimits.FetchBytes", Flag: "max-fetch-bytes", Name: "fetch.max.bytes", Described: true,
		Type: Int, Doc: "The maximum number of bytes in a Fetch response."},
	{Field: "KafkaLimits.MemoryBytes", Flag: "max-memory-bytes", Name: "queued.max.request.bytes"},
	{Field: "KafkaLimits.IdleTimeout", Flag: "idle-timeout", Name: "connections.max.idle.ms", Unit: "ms", Described: true,
		Type: Long, Doc: "The idle time after which a connection is closed."},
	{Field: "KafkaLimits.RequestTimeout", Flag: "request-timeout"},

	{Field: "KafkaAccess.Admin", Flag: "admin"},
	{Field: "KafkaAccess.SuperUsers", Flag: "super-user", Name: "super.users", Joint: true},
	{Field: "KafkaAccess.AllowWithoutRule", Flag: "allow-without-rule", Name: "allow.everyone.if.no.acl.found", Joint: true},
	{Field: "KafkaAccess.Session", Flag: "session-lifetime", Name: "connections.max.reauth.ms", Unit: "ms", Joint: true},
	{Field: "KafkaAccess.CertificateNames", Flag: "certificate-names", Name: "ssl.principal.mapping.rules", Joint: true},
	{Field: "KafkaAccess.Mechanisms", Flag: "sasl-enabled-mechanisms", Name: "sasl.enabled.mechanisms", Joint: true},
	{Field: "KafkaAccess.Tokens.Keys", Flag: "token-keys", Name: "sasl.oauthbearer.jwks.endpoint.url", Joint: true},
	{Field: "KafkaAccess.Tokens.Issuer", Flag: "token-issuer", Name: "sasl.oauthbearer.expected.issuer", Joint: true},
	{Field: "KafkaAccess.Tokens.Audience", Flag: "token-audience", Name: "sasl.oauthbearer.expected.audience", Joint: true},
	{Field: "KafkaAccess.Tokens.UserClaim", Flag: "token-user-claim", Name: "sasl.oauthbearer.sub.claim.name", Joint: true},
}

func settingDocs() (docs []Property) {
	for _, s := range Settings {
		if s.Doc != "" {
			docs = append(docs, used(s.Name, s.Type, "", s.Doc))
		}
	}
	return docs
}

// Describe yields the property and the value of each Described setting that config has. config is the
// struct that prefix names: "KafkaLimits.", or "" for leat.Config. The fields of a nil Cluster are omitted.
func Describe(prefix string, config any) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		for _, s := range Settings {
			path, ok := strings.CutPrefix(s.Field, prefix)
			if !ok || !s.Described {
				continue
			}
			if v := field(reflect.ValueOf(config), path); v.IsValid() && !yield(s.Name, s.format(v.Interface())) {
				return
			}
		}
	}
}

// field returns the field of v at a dotted path, or the zero Value if there is none.
func field(v reflect.Value, path string) reflect.Value {
	for name := range strings.SplitSeq(path, ".") {
		if v = reflect.Indirect(v); v.IsValid() {
			v = v.FieldByName(name)
		}
	}
	return v
}

var units = map[string]time.Duration{"ms": time.Millisecond, "m": time.Minute}

func (s *Setting) format(value any) string {
	if d, ok := value.(time.Duration); ok {
		value = int64(d / units[s.Unit])
	}
	return fmt.Sprint(value)
}

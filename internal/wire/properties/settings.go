package properties

import (
	"fmt"
	"iter"
	"maps"
	"math"
	"reflect"
	"slices"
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

	// DescribeConfigs reports every setting that has a Name, with its Type and Doc; see [Describe].
	Type Type
	Doc  string
	// Live is true if the value in force can differ from the field, so that the running node reports the property itself.
	Live bool
	// Sensitive is true if the value can hold a credential or help an attacker. DescribeConfigs never returns it.
	Sensitive bool
	// convert translates the field's value, if the property expresses it differently.
	convert func(value any) any
}

// Settings is the source of the names in leat serve's help, errors and config files, in DescribeConfigs, and in the
// manual's configuration mapping. Topic defaults are in [Topics]. It must not be modified.
var Settings = []Setting{
	{Field: "Dir", Flag: "dir", Name: "log.dirs", Joint: true,
		Type: List, Doc: "The node's data directory."},
	{Field: "Encryption", Flag: "dir-key-file"},
	{Field: "InMemory", Flag: "in-memory"},
	{Field: "WaitForLock", Flag: "wait-for-lock"},
	{Field: "Socket", Flag: "socket"},
	{Field: "AutoCreateTopics", Flag: "auto-create-topics", Name: "auto.create.topics.enable",
		Type: Boolean, Doc: "Whether a topic is created automatically on first use."},
	{Field: "DisableTopicDeletion", Flag: "delete-topics", Name: "delete.topic.enable", Joint: true, convert: negate,
		Type: Boolean, Doc: "Whether topics can be deleted."},
	{Field: "TopicDefaults.Partitions", Flag: "default-partitions", Name: "num.partitions",
		Type: Int, Doc: "The default number of partitions per topic."},
	{Field: "ResetDeletionPolicy", Flag: "reset-deletion-policy"},
	{Field: "RetentionCheckInterval", Flag: "retention-check-interval", Name: "log.retention.check.interval.ms", Unit: "ms", convert: negativeAs[time.Duration](-1),
		Type: Long, Doc: "The interval between retention checks."},
	{Field: "CompactionInterval", Flag: "compaction-interval", Name: "log.cleaner.backoff.ms", Unit: "ms", convert: negativeAs[time.Duration](-1),
		Type: Long, Doc: "The interval between checks for partitions to compact."},
	{Field: "CompactionBytesPerSecond", Flag: "compaction-bytes-per-second", Name: "log.cleaner.io.max.bytes.per.second", convert: negativeAs[int64](math.MaxFloat64),
		Type: Double, Doc: "The maximum I/O rate of compaction, in bytes per second."},
	{Field: "ScrubBytesPerSecond", Flag: "scrub-bytes-per-second"},
	{Field: "ProducerIDExpiration", Flag: "producer-id-expiration", Name: "producer.id.expiration.ms", Unit: "ms",
		Type: Int, Doc: "How long the sequence state of an inactive producer is retained."},
	{Field: "MaxTransactionTimeout", Flag: "max-transaction-timeout", Name: "transaction.max.timeout.ms", Unit: "ms",
		Type: Int, Doc: "The longest transaction timeout that a producer may request."},
	{Field: "MemoryBudget", Flag: "memory-budget"},
	{Field: "CacheBytes", Flag: "cache-bytes"},
	{Field: "TailCacheBytes", Flag: "tail-cache-bytes"},
	{Field: "MemTableBytes", Flag: "memtable-bytes"},

	{Field: "Remote.Bucket", Flag: "bucket"},
	{Field: "Remote.AllowUnencrypted", Flag: "bucket-allow-unencrypted"},
	{Field: "Remote.Interval", Flag: "bucket-interval"},
	{Field: "Remote.Retention", Flag: "bucket-retention"},
	{Field: "Remote.Name", Flag: "bucket-name"},
	{Field: "Remote.ReadOnly", Flag: "bucket-read-only"},
	{Field: "Remote.TakeOver", Flag: "bucket-take-over"},
	{Field: "EndBackup", Flag: "end-backup"},

	{Field: "Groups.HeartbeatInterval", Flag: "group-heartbeat-interval", Name: "group.consumer.heartbeat.interval.ms", Unit: "ms",
		Type: Int, Doc: "The heartbeat interval for group members."},
	{Field: "Groups.SessionTimeout", Flag: "group-session-timeout", Name: "group.consumer.session.timeout.ms", Unit: "ms",
		Type: Int, Doc: "The time without a heartbeat after which a group member is removed."},
	{Field: "Groups.MaxMembers", Flag: "group-max-members", Name: "group.consumer.max.size",
		Type: Int, Doc: "The maximum number of members in a group."},
	{Field: "Groups.InitialRebalanceDelay", Flag: "group-initial-rebalance-delay", Name: "group.initial.rebalance.delay.ms", Unit: "ms", convert: negativeAs[time.Duration](0),
		Type: Int, Doc: "How long an empty classic group waits for more members."},
	{Field: "Groups.MinSessionTimeout", Flag: "group-min-session-timeout", Name: "group.min.session.timeout.ms", Unit: "ms",
		Type: Int, Doc: "The minimum session timeout that a member of a classic group may request."},
	{Field: "Groups.MaxSessionTimeout", Flag: "group-max-session-timeout", Name: "group.max.session.timeout.ms", Unit: "ms",
		Type: Int, Doc: "The maximum session timeout that a member of a classic group may request."},
	{Field: "Groups.OffsetsPartitions", Flag: "offsets-partitions", Name: "offsets.topic.num.partitions",
		Type: Int, Doc: "The number of partitions of the committed offsets topic."},
	{Field: "Groups.OffsetsRetention", Flag: "offsets-retention", Name: OffsetsRetention, Unit: "m", Live: true,
		Type: Int, Doc: "How long the committed offsets of an empty group are retained."},

	{Field: "Cluster.NodeID", Flag: "node-id", Name: "node.id", Joint: true, Live: true,
		Type: Int, Doc: "The node's ID."},
	{Field: "Cluster.ClusterID", Flag: "cluster-id", Name: "cluster.id", Live: true,
		Type: String, Doc: "The cluster's ID."},
	{Field: "Cluster.Rack", Flag: "rack", Name: "broker.rack",
		Type: String, Doc: "The node's rack. The replicas of a partition are spread across racks."},
	{Field: "Cluster.ClientListen", Flag: "listen", Name: "listeners", Joint: true, Live: true,
		Type: List, Doc: "The protocol and address of the listener that has received this request."},
	{Field: "Cluster.ClientAddr", Flag: "advertise", Name: "advertised.listeners", Joint: true, Live: true,
		Type: List, Doc: "The address that the listener of this request advertises to clients."},
	{Field: "Cluster.Listeners", Flag: "listener"},
	{Field: "Cluster.RaftListen", Flag: "raft-listen"},
	{Field: "Cluster.RaftAddr", Flag: "raft-advertise"},
	{Field: "Cluster.MovedFrom", Flag: "moved-from"},
	{Field: "Cluster.Seeds", Flag: "seeds", Name: "controller.quorum.voters", Joint: true, convert: voterList,
		Type: List, Doc: "The seeds in the node's configuration. leat.node.metadata.voters has the current voters."},
	{Field: "Cluster.Join", Flag: "join"},
	{Field: "Cluster.ReplicationFactor", Flag: "replication-factor", Name: "default.replication.factor", Live: true,
		Type: Int, Doc: "The default replication factor of topics."},
	{Field: "Cluster.ShardsPerFactor", Flag: "shards-per-factor"},
	{Field: "Cluster.HeartbeatInterval", Flag: "node-heartbeat-interval", Name: "broker.heartbeat.interval.ms", Unit: "ms",
		Type: Int, Doc: "The interval between a node's heartbeats."},
	{Field: "Cluster.SessionTimeout", Flag: "node-session-timeout", Name: "broker.session.timeout.ms", Unit: "ms",
		Type: Int, Doc: "The time without a heartbeat after which a node is fenced."},
	{Field: "Cluster.SnapshotBytesPerSecond", Flag: "snapshot-bytes-per-second", Name: LeaderRate, convert: negativeAs[int64](unlimited)}, // documented in Nodes
	{Field: "Cluster.ReplaceAfter", Flag: "replace-after"},
	{Field: "Cluster.DisableBalancing", Flag: "no-balancing"},
	{Field: "Cluster.Insecure", Flag: "insecure"},

	{Field: "KafkaLimits.Connections", Flag: "max-connections", Name: "max.connections", Joint: true,
		Type: Int, Doc: "The maximum number of connections to the node."},
	{Field: "KafkaLimits.ConnectionsPerAddr", Flag: "max-connections-per-address", Name: "max.connections.per.ip", Joint: true,
		Type: Int, Doc: "The maximum number of connections to the node from one address."},
	{Field: "KafkaLimits.InFlight", Flag: "max-in-flight"},
	{Field: "KafkaLimits.FetchSessions", Flag: "max-fetch-sessions", Name: "max.incremental.fetch.session.cache.slots",
		Type: Int, Doc: "The maximum number of fetch sessions."},
	{Field: "KafkaLimits.ShareSessions", Flag: "max-share-sessions", Name: "group.share.max.share.sessions",
		Type: Int, Doc: "The maximum number of share sessions."},
	{Field: "KafkaLimits.RequestBytes", Flag: "max-request-bytes", Name: "socket.request.max.bytes",
		Type: Int, Doc: "The maximum size of a request."},
	{Field: "KafkaLimits.FetchBytes", Flag: "max-fetch-bytes", Name: "fetch.max.bytes",
		Type: Int, Doc: "The maximum number of bytes in a Fetch response."},
	{Field: "KafkaLimits.MemoryBytes", Flag: "max-memory-bytes", Name: "queued.max.request.bytes",
		Type: Long, Doc: "The memory for the requests of all connections, and separately for their responses."},
	{Field: "KafkaLimits.IdleTimeout", Flag: "idle-timeout", Name: "connections.max.idle.ms", Unit: "ms",
		Type: Long, Doc: "The idle time after which a connection is closed."},
	{Field: "KafkaLimits.RequestTimeout", Flag: "request-timeout"},

	{Field: "KafkaAccess.Admin", Flag: "admin"},
	{Field: "KafkaAccess.ResetAdmin", Flag: "reset-admin-password"},
	{Field: "KafkaAccess.SuperUsers", Flag: "super-user", Name: "super.users", Joint: true, Sensitive: true,
		Type: String, Doc: "The users who are authorized for all operations."},
	{Field: "KafkaAccess.Anonymous", Flag: "allow-anonymous"},
	{Field: "KafkaAccess.AllowWithoutRule", Flag: "allow-without-rule", Name: "allow.everyone.if.no.acl.found", Joint: true,
		Type: Boolean, Doc: "Whether all users may access a resource that has no ACL."},
	{Field: "KafkaAccess.Session", Flag: "session-lifetime", Name: "connections.max.reauth.ms", Unit: "ms", Joint: true,
		Type: Long, Doc: "The time after which a client must reauthenticate, or 0 for never."},
	{Field: "KafkaAccess.CertificateNames", Flag: "certificate-names", Name: "ssl.principal.mapping.rules", Joint: true,
		Type: String, Doc: "The rules that map the subjects of certificates to user names."},
	{Field: "KafkaAccess.Mechanisms", Flag: "sasl-enabled-mechanisms", Name: "sasl.enabled.mechanisms", Joint: true,
		Type: List, Doc: "The SASL mechanisms that the listener offers."},
	{Field: "KafkaAccess.RequireSASL", Flag: "require-sasl"},
	{Field: "KafkaAccess.Tokens.Keys", Flag: "token-keys", Name: "sasl.oauthbearer.jwks.endpoint.url", Joint: true, Sensitive: true,
		Type: String, Doc: "The location of the keys that sign OAUTHBEARER tokens."},
	{Field: "KafkaAccess.Tokens.Issuer", Flag: "token-issuer", Name: "sasl.oauthbearer.expected.issuer", Joint: true,
		Type: String, Doc: "The issuer that a token must name."},
	{Field: "KafkaAccess.Tokens.Audience", Flag: "token-audience", Name: "sasl.oauthbearer.expected.audience", Joint: true,
		Type: List, Doc: "The audiences of which a token must name one."},
	{Field: "KafkaAccess.Tokens.UserClaim", Flag: "token-user-claim", Name: "sasl.oauthbearer.sub.claim.name", Joint: true,
		Type: String, Doc: "The claim of a token that holds the user name."},
}

// FlagOf returns the flag, with its dashes, for the path of a field, or "" if there is none.
func FlagOf(field string) string {
	for _, s := range Settings {
		if s.Field == field {
			return "--" + s.Flag
		}
	}
	return ""
}

func settingDocs() (docs []Property) {
	for _, s := range Settings {
		if s.Doc != "" {
			docs = append(docs, Property{Name: s.Name, Type: s.Type, Doc: s.Doc, Sensitive: s.Sensitive})
		}
	}
	return docs
}

// Describe yields the property and the value of each setting that config has, except the Live ones. config is the struct that
// prefix names, such as "KafkaLimits.", or "" for leat.Config, and must have its defaults. The fields of leat.Config.Cluster
// need their own call. The value of a Sensitive setting is empty.
func Describe(prefix string, config any) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		for _, s := range Settings {
			path, ok := strings.CutPrefix(s.Field, prefix)
			if !ok || s.Name == "" || s.Live {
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
		v = reflect.Indirect(v)
		if v.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		v = v.FieldByName(name)
	}
	return v
}

var units = map[string]time.Duration{"ms": time.Millisecond, "m": time.Minute}

func (s *Setting) format(value any) string {
	if s.Sensitive {
		return ""
	}
	if s.convert != nil {
		value = s.convert(value)
	}
	switch v := value.(type) {
	case time.Duration:
		value = int64(v / units[s.Unit])
	case []string:
		value = strings.Join(v, ",")
	}
	p := Property{Type: s.Type}
	return p.Normal(fmt.Sprint(value))
}

func negate(value any) any { return !value.(bool) }

// negativeAs converts a negative value, with which leat turns a limit, a delay or a task off, to the property's value for that.
func negativeAs[T ~int64](off any) func(any) any {
	return func(value any) any {
		if value.(T) < 0 {
			return off
		}
		return value
	}
}

// voterList converts replication.Config.Seeds to Kafka's id@host:port.
func voterList(value any) any {
	seeds := value.(map[uint64]string)
	var list []string
	for _, id := range slices.Sorted(maps.Keys(seeds)) {
		list = append(list, fmt.Sprintf("%d@%s", id, seeds[id]))
	}
	return list
}

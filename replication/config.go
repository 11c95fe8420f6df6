package replication

import (
	"cmp"
	"crypto/tls"
	"maps"
	"math"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access/tlsfile"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/kafka"
)

// Config configures a Log as a cluster node. A pointer to it is the value of the field Cluster of [leat.Config]. Zero values
// select the defaults.
//
// A cluster is bootstrapped once, when all of its Seeds have started and reached each other. After
// that, a quorum is enough. One seed may use the directory of a standalone Log, whose data becomes
// the cluster's initial data. A node that is its only seed first waits about 3 s for a call from a running
// cluster, in case it has lost its disk, and rejoins that cluster.
//
// The directory of a member records its cluster and its peers. The node starts with those peers, even
// if its Seeds are outdated or belong to another cluster.
type Config struct {
	// NodeID is this node's ID, 1 to 2,147,483,647, and is recorded in the directory. A node that
	// has lost its directory rejoins with the same ID and RaftAddr and an empty directory; for another
	// RaftAddr, see MovedFrom. Kafka's node.id. Required.
	NodeID uint64
	// RenewNodeID is for hosts whose NodeID cannot change, such as the pods of a StatefulSet. If that
	// ID was removed from the cluster and the directory is empty, the node joins with the first of
	// NodeID+1000, NodeID+2000 and so on that was not removed. No other host may use those IDs.
	// Seeds keep the configured IDs, so set it on every node. [leat.ClusterMetrics] has the ID in use.
	// The directory of a removed node still gets [leat.ErrNodeRemoved].
	RenewNodeID bool
	// ClusterID identifies the cluster. By default it is generated at bootstrap. A node rejects
	// peers and directories of other clusters. Kafka's cluster.id.
	ClusterID string

	// RaftAddr is the host:port that this node advertises and listens on for Raft traffic. It
	// and ClientAddr can change with a restart, on one node or on all at once; a node whose RaftAddr
	// has changed looks for the others at the addresses in Seeds, and Open blocks until all of them
	// have accepted the new address. On Linux, a loopback address without TLS admits only root and the
	// process's own user, unless Kafka has [leat.WithKafkaNoAuthentication]. Required.
	RaftAddr string
	// MovedFrom asserts that the node is permanently stopped at this former RaftAddr. It takes over
	// nothing unless it is the address of the node's previous start.
	//
	// With the node's directory, MovedFrom lets the node start while other nodes are down. If a copy of
	// the directory still runs at the former address, the cluster can split and lose acknowledged records.
	//
	// With an empty directory, MovedFrom lets the node take over a member's ID. Partitions whose only
	// replica was on that member are lost. Join suffices if no partition needs that member for its quorum.
	// Seeds must name current members: a node that is its only seed fails instead of forming a cluster.
	MovedFrom string
	// ClientAddr is the host:port that this node advertises and listens on for Kafka clients and
	// for requests forwarded by peers. Required.
	ClientAddr string
	// RaftListen and ClientListen override the listen addresses, for example behind NAT or to
	// listen on all interfaces.
	RaftListen   string
	ClientListen string

	// Seeds maps node IDs to RaftAddrs. It lists the nodes that bootstrap the cluster, including
	// this one, or with Join, any nodes of the cluster. With more than five seeds, the metadata
	// shard has five voters. Required, unless the directory is that of a member. A member logs a warning
	// while its Seeds would mislead a replacement with an empty directory.
	Seeds map[uint64]string
	// Join makes the node join an existing cluster instead of bootstrapping one. It has no effect
	// once the node is a member.
	Join bool

	// Rack is the node's rack or zone. A partition's replicas are spread across racks. Default
	// none. Kafka's broker.rack.
	Rack string

	// TLS returns the TLS config for peer and client connections. It is called for new connections,
	// both accepted and dialed, so certificates can be rotated without a restart. The config needs
	// a certificate, and RootCAs with which nodes verify each other. [TLSFiles] builds one
	// from PEM files.
	//
	// RaftAddr always requires mTLS. On ClientAddr, ClientAuth determines whether clients must
	// present a certificate signed by ClientCAs; clients without one cannot drain or remove nodes.
	// ClientCAs must include the nodes' CAs, and defaults to them. Once one node requires client
	// certificates, a node that does not require them fails to start.
	//
	// Open fails if the certificate lacks a host of RaftAddr or ClientAddr, lacks the server or client
	// usage, is outside its validity period, or is accepted by no seed.
	TLS func() (*tls.Config, error)
	// Insecure allows plaintext on non-loopback addresses. Anyone who can reach them can read,
	// write and delete all data.
	Insecure bool

	// Kafka holds the [leat.Log.ServeKafka] options for the listener at ClientAddr. WithKafkaTLS is not
	// allowed, because the TLS field also applies to clients. With TLS, a non-loopback address needs
	// [leat.WithKafkaAccess], mandatory client certificates or [leat.WithKafkaNoAuthentication].
	Kafka []leat.KafkaOption
	// Listeners are up to 16 additional Kafka listeners, each with its own addresses and security.
	// Give all nodes the same names. Nodes reach each other only at ClientAddr.
	Listeners []KafkaListener

	// ReplicationFactor is the default for topics that set none: 1 to 64, and at most the number of
	// nodes when the topic is created. It takes effect at bootstrap; change it later with
	// [leat.Log.SetDefaultReplicationFactor]. Default 3, or 2 with two seeds. Kafka's
	// default.replication.factor.
	//
	// Without this field, a cluster with a single seed starts with one replica, and grows to three
	// once three nodes run. Data taken over from a standalone Log also starts with one replica, and
	// grows to this factor.
	ReplicationFactor int
	// ShardsPerFactor is the number of Raft groups shared by the partitions of each replication
	// factor, 1 to 1,024. It takes effect at bootstrap. By default the number follows the cluster:
	// four per node, and at least 12. To fix it at exactly 12, keep it set on every node.
	//
	// With 1, every transaction stays within one shard, but one node leads all partitions. By default, two
	// topics with more partitions than there are shards are aligned only if the number of shards was the
	// same when they were created.
	ShardsPerFactor int

	// HeartbeatInterval is the time between the node's heartbeats. After SessionTimeout without
	// one, the node is fenced and leads no partitions (broker.heartbeat.interval.ms,
	// broker.session.timeout.ms). Defaults 2 s and 9 s. Neither affects how quickly a shard elects
	// a new leader.
	HeartbeatInterval time.Duration
	SessionTimeout    time.Duration
	// CloseTimeout limits how long Log.Close waits for buffered records to be acknowledged, so that
	// a node without a quorum can still close. Default 10 s.
	CloseTimeout time.Duration
	// SnapshotBytesPerSecond limits the total rate at which the node sends snapshots to new
	// replicas, and so the extra disk load on the receivers (leader.replication.throttled.rate).
	// Data is paced in small chunks. Shards smaller than 4 MiB are built from the Raft log and are
	// not throttled. Default 112 MiB; negative means no limit.
	SnapshotBytesPerSecond int64

	// ReplaceAfter is how long a node may be down before its replicas are rebuilt on other nodes
	// that have capacity. The controller's setting applies, and time is counted only since it
	// became controller. Default 30 minutes; negative means never.
	//
	// Nodes are replaced one at a time, and not while the outage looks like a network partition:
	// when half of all nodes, or a whole rack of several, are down. A replaced node remains a
	// member. If it returns before the rebuild is complete, it keeps its remaining replicas, and it
	// is assigned new ones after it has been up for a while.
	ReplaceAfter time.Duration
	// DisableBalancing stops the controller from moving replicas and changing preferred leaders for
	// the sake of balance, so that a reassignment stays in place, as in Kafka. Drains and repairs
	// still move replicas. The controller's setting applies, so set it on every node.
	DisableBalancing bool
}

var _ leat.Cluster = (*Config)(nil)

// Plug implements [leat.Cluster]. Programs do not call it.
func (c *Config) Plug() plug.Plug {
	if c == nil {
		return plug.Plug{}
	}
	return plug.New(node{c})
}

// ConfigOf returns the Config in the field Cluster of a [leat.Config], or nil if that is the config of a standalone Log.
//
//	replication.ConfigOf(cfg.Cluster).Rack = "eu-west-1a"
func ConfigOf(cluster leat.Cluster) *Config {
	n, _ := plug.NodeOf(cluster).(node)
	return n.cfg
}

const (
	defaultReplicationFactor = 3
	shardsPerFactorMax       = 1024
	defaultBrokerHeartbeat   = 2 * time.Second
	defaultBrokerSession     = 9 * time.Second
	defaultCloseTimeout      = 10 * time.Second
	defaultSnapshotRate      = 112 << 20
	defaultReplaceAfter      = 30 * time.Minute
	brokerHeartbeatMin       = 50 * time.Millisecond
	nodeIDMax                = math.MaxInt32
)

func (c Config) withDefaults() Config {
	c.Seeds = maps.Clone(c.Seeds)
	c.RaftListen = cmp.Or(c.RaftListen, c.RaftAddr)
	c.ClientListen = cmp.Or(c.ClientListen, c.ClientAddr)
	c.ReplicationFactor = cmp.Or(c.ReplicationFactor, min(defaultReplicationFactor, len(c.Seeds)), defaultReplicationFactor)
	c.HeartbeatInterval = cmp.Or(c.HeartbeatInterval, defaultBrokerHeartbeat)
	c.SessionTimeout = cmp.Or(c.SessionTimeout, defaultBrokerSession)
	c.CloseTimeout = cmp.Or(c.CloseTimeout, defaultCloseTimeout)
	c.SnapshotBytesPerSecond = cmp.Or(c.SnapshotBytesPerSecond, defaultSnapshotRate)
	c.ReplaceAfter = cmp.Or(c.ReplaceAfter, defaultReplaceAfter)
	return c
}

// kafkaOptions returns the result of applying c.Kafka.
func (c *Config) kafkaOptions() kafka.Options { return kafka.Apply(kafka.Options{}, c.Kafka) }

// TLSFiles returns a function for Config.TLS that loads PEM files: a certificate, its
// key, and the CAs with which nodes verify each other. The files are reloaded when they change. If
// a reload fails, the previous config stays in use.
//
// With clientCAFiles, Kafka clients must present a certificate signed by one of those CAs or by the
// nodes' CAs (mTLS). The client CAs cannot authenticate a node.
func TLSFiles(certFile, keyFile, caFile string, clientCAFiles ...string) func() (*tls.Config, error) {
	return tlsfile.Source(certFile, keyFile, caFile, clientCAFiles...)
}

// KafkaListener is an additional Kafka listener of a cluster node, for example for clients outside
// the nodes' network. Its clients are given each node's address for the listener with the same
// name. A node without one is hidden from them, and the partitions that it leads report
// LISTENER_NOT_FOUND. If at least half of the nodes have the listener, they take over its leaderships.
type KafkaListener struct {
	// Name identifies the listener on all nodes: up to 64 letters, digits, '.', '_' and '-', in any
	// case. Required.
	Name string
	// Addr is the host:port advertised to the listener's clients (advertised.listeners). Nodes never
	// connect to it. Required.
	Addr string
	// Listen is the address to listen on (listeners). Default Addr.
	Listen string
	// Kafka holds the [leat.Log.ServeKafka] options. Neither Config.Kafka nor Config.TLS
	// applies, so a non-loopback address needs [leat.WithKafkaTLS] and authentication, as for ServeKafka, or
	// Config.Insecure.
	//
	// Without [leat.WithKafkaAccess], the listener inherits the authentication that any listener of any node
	// requires; if it cannot, Open returns [leat.ErrAuthenticationRequired].
	Kafka []leat.KafkaOption
}

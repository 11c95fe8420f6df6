package leat

import (
	"context"
	"net"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/buildinfo"
	"github.com/leatlog/leat/internal/cluster/clusterinfo"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/raftmeta"
)

// ClusterInfo describes a cluster as seen by one of its nodes.
type ClusterInfo struct {
	ID string
	// NodeID is the reporting node. Controller is the leader of the metadata shard, or 0 if there
	// is none.
	NodeID     uint64
	Controller uint64
	// NoQuorum is true once no metadata leader has acknowledged the node's heartbeats for a
	// SessionTimeout. The other fields then describe the last known state.
	NoQuorum bool
	// ReplicationFactor is the default for topics that set none.
	ReplicationFactor int
	// MetadataVersion decides which features the cluster may use, and so which releases can run in it; see
	// [Log.FinalizeUpgrade].
	MetadataVersion int
	Nodes           []NodeInfo  // sorted by ID; excludes removed nodes
	Shards          []ShardInfo // sorted by ID, metadata shard first
	// Transfers lists the Raft snapshots that this node is sending or receiving, or has recently
	// rejected.
	Transfers []TransferInfo
	// Alerts is the result of [Log.Alerts].
	Alerts []string
	// LastBackup is the time of the last backup that "leat cluster backup" uploaded to a bucket, or zero if there
	// is none. BackupPeriod is the period of its schedule, or 0.
	LastBackup   time.Time
	BackupPeriod time.Duration
}

// NodeInfo describes a node.
type NodeInfo struct {
	ID         uint64
	RaftAddr   string
	ClientAddr string
	Rack       string
	// State is active, fenced (the session has expired) or draining. With ClusterInfo.NoQuorum it
	// is unknown for other nodes, unless they were already fenced.
	State string
	// DrainWait says why a draining node still has replicas, and what to do if the drain cannot finish by itself. It is
	// "" if the node is empty or not draining. The text is for people, and may change.
	DrainWait string
	// Version is the version of leat with which the node last started, or "" for 0.5.0 and earlier, which do not
	// report it. Software is "leat/" and that version, or "leat/0".
	Version  string
	Software string
	// Replicas and Leaders count the data shards that the node stores and leads.
	Replicas int
	Leaders  int
	// Bytes is the sum of ShardInfo.Bytes over those replicas, including any that are still being
	// built, or -1 if it is unknown.
	Bytes int64
}

// ShardInfo describes a Raft group.
type ShardInfo struct {
	ID uint64
	// Kind is metadata, shared, or dedicated to one topic.
	Kind       string
	Partitions int
	Leader     uint64 // node ID; 0 during an election, without a quorum, or if the leader is fenced
	Term       uint64 // the leader epoch of its partitions
	Preferred  uint64 // the preferred leader's node ID
	Replicas   []ReplicaInfo
	// Moving is true while replicas are being added or removed.
	Moving bool
	// Bytes is the size of the batches in one replica, measured every five HeartbeatIntervals. Nodes
	// other than the controller learn it one measurement later. It is -1 if it is unknown, and for the
	// metadata shard.
	Bytes int64
}

// ReplicaInfo describes a replica of a shard.
type ReplicaInfo struct {
	Node uint64
	// State is voter, observer, adding, removing, leaving, lost or damaged.
	State string
}

// TransferInfo describes the transfer of a Raft snapshot that builds a replica.
type TransferInfo struct {
	Shard    uint64
	Node     uint64 // the peer's node ID; 0 if unknown
	Peer     string // the peer's Raft address
	Incoming bool
	// Bytes is the amount transferred so far, including ResumedBytes from before the transfer was
	// last interrupted. TotalBytes is an estimate, which grows with the shard.
	Bytes        int64
	ResumedBytes int64
	TotalBytes   int64
	// Remaining is the time that the rest takes at the average rate since Started, or 0 if unknown.
	Remaining time.Duration
	Started   time.Time
	// Refused is the reason why this node rejected the snapshot, such as a lack of disk space, or
	// "" while the transfer is running. Rejected transfers are retried.
	Refused string
}

// ClusterInfo describes the cluster. It returns ErrNoCluster on a standalone Log.
func (l *Log) ClusterInfo(ctx context.Context) (ClusterInfo, error) {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return ClusterInfo{}, err
	}
	defer in.end()
	v, err := in.engine.View()
	if err != nil {
		return ClusterInfo{}, err
	}
	img := v.Image
	controller, _ := v.Leader(raftmeta.MetadataShard)
	info := ClusterInfo{ID: img.ClusterID(), NodeID: uint64(v.Self), Controller: uint64(controller), NoQuorum: v.NoQuorum,
		ReplicationFactor: img.Settings().DefaultReplicationFactor, MetadataVersion: int(img.Settings().MetadataVersion)}
	at := make(map[base.NodeID]int)
	for b := range img.Brokers() {
		at[b.ID] = len(info.Nodes)
		state := b.State().String()
		if v.NoQuorum && b.ID != v.Self && !b.Fenced {
			state = "unknown"
		}
		info.Nodes = append(info.Nodes, NodeInfo{ID: uint64(b.ID), RaftAddr: v.RaftAddr(b.RaftAddr), ClientAddr: b.ClientAddr,
			Rack: b.Rack, State: state, DrainWait: v.DrainWait(b.ID), Version: buildinfo.VersionOf(b.Software), Software: b.Software})
	}
	for s := range img.Shards() {
		leader, term := v.Leader(s.ID)
		si := ShardInfo{ID: uint64(s.ID), Kind: s.Kind.String(), Partitions: s.Partitions,
			Leader: uint64(leader), Term: term, Moving: s.Moving(), Bytes: v.Usage.ShardBytes(s.ID)}
		if len(s.Preferred) > 0 {
			si.Preferred = uint64(s.Preferred[0])
		}
		for _, r := range s.Replicas {
			si.Replicas = append(si.Replicas, ReplicaInfo{Node: uint64(r.Node), State: r.State.String()})
			if i, ok := at[r.Node]; ok && s.ID != raftmeta.MetadataShard {
				info.Nodes[i].addReplica(si.Bytes)
			}
		}
		if i, ok := at[leader]; ok && s.ID != raftmeta.MetadataShard {
			info.Nodes[i].Leaders++
		}
		info.Shards = append(info.Shards, si)
	}
	for _, t := range clusterinfo.Transfers(&v, in.cfg.Clock.Now()) {
		info.Transfers = append(info.Transfers, TransferInfo(t))
	}
	info.Alerts = l.Alerts()
	last := clusterinfo.LastBackup(in.engine)
	info.LastBackup, info.BackupPeriod = last.Time, last.Every()
	return info, nil
}

func (n *NodeInfo) addReplica(bytes int64) {
	n.Replicas++
	if n.Bytes < 0 || bytes < 0 {
		n.Bytes = -1
	} else {
		n.Bytes += bytes
	}
}

// DrainNode moves all replicas off a node, subject to the cluster's limit on concurrent moves, and
// stops placing new replicas there. It can be called on any node, and the node being drained may be
// down.
//
// It blocks until the node has no replicas and can be removed. If ctx is done first, it returns the
// context's error with the node's NodeInfo.DrainWait, and the drain continues. It also returns an error if
// UndrainNode cancels the drain.
//
// A shard without a quorum cannot be moved. If only such shards remain and no node returns within
// three SessionTimeouts, DrainNode returns raftmeta.Unrecoverable and names the missing nodes. The
// node stays in the draining state.
func (l *Log) DrainNode(ctx context.Context, node uint64) error {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	defer in.end()
	if err := in.engine.SetDraining(ctx, node, true); err != nil {
		return in.mapError(err)
	}
	return in.mapError(in.engine.AwaitDrained(ctx, node))
}

// UndrainNode cancels a drain. Replicas that have already moved are not moved back.
func (l *Log) UndrainNode(ctx context.Context, node uint64) error {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	defer in.end()
	return in.mapError(in.engine.SetDraining(ctx, node, false))
}

// RemoveNode permanently removes a drained node from the cluster. The node's ID is rejected from
// then on, and the node must be stopped if it is running. RemoveNode returns [ErrTooFewNodes] and changes nothing if the
// metadata quorum needs the node, because others are down or hung.
//
// When called on a different node, RemoveNode waits up to 5 s for another node to take over as a
// metadata voter, and logs a warning if that has not happened. Keep the removed node running while
// the [ClusterInfo] of the other nodes has an alert about it. A node that removes itself from a cluster
// of two waits the whole 5 s.
//
// To allow for concurrent removals, the quorum check does not count the votes of drained nodes with a
// lower ID. This matters only while another node is down, hung or cut off. Repair that node first, or
// cancel the drains of the nodes that will stay. If the node to remove hangs, stop it, and repeat the
// call once it is fenced.
func (l *Log) RemoveNode(ctx context.Context, node uint64) error {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	defer in.end()
	return in.mapError(in.engine.RemoveNode(ctx, node))
}

// SetDefaultReplicationFactor changes the cluster's default replication factor, from 1 to 64. The
// factor applies to new topics that set none, and to all partitions that have the previous default,
// including those of group offsets and of topics that set it explicitly. The cluster keeps the
// factor when nodes join. It can be called on any node.
//
// It returns once the replica moves have started. Reads and writes continue during the moves, and
// ClusterInfo shows their progress. After an error, moves already started continue, and repeating
// the call starts the rest.
//
// It returns a [*ConfigError], [ErrTooFewNodes] if factor exceeds the number of live nodes that are
// not draining, [ErrNoCluster], [ErrClosed] or the context's error.
func (l *Log) SetDefaultReplicationFactor(ctx context.Context, factor int) error {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	defer in.end()
	if factor < 1 || factor > topicconfig.ReplicationFactorMax {
		return &ConfigError{Property: "default.replication.factor", Value: strconv.Itoa(factor), Rule: "must be from 1 to 64"}
	}
	return in.mapError(in.engine.SetDefaultReplicationFactor(ctx, factor))
}

// FinalizeUpgrade raises the cluster's metadata version to the latest, so that the cluster can no longer be
// rolled back to a release that lacks it. Call it on any node, once all nodes are upgraded. A cluster reaches the
// version of the previous release by itself, which is currently also the latest. Repeating the call has no effect.
//
// It returns an error that matches [errors.ErrUnsupported] and names a node that runs an earlier release,
// [ErrNoCluster], [ErrClosed] or the context's error.
func (l *Log) FinalizeUpgrade(ctx context.Context) error {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	defer in.end()
	return in.mapError(in.engine.FinalizeUpgrade(ctx))
}

// DialNode connects to the Kafka listener of the cluster node whose ClientAddr is addr, and
// authenticates with this node's certificate and inter-node credentials. It is meant for in-process
// Kafka clients, for example through kgo.Dialer. The connection has full privileges, and the caller
// must close it.
//
// It returns [ErrNoCluster], [ErrClosed], the context's error, or a connection error, for example
// if no node has that address.
func (l *Log) DialNode(ctx context.Context, addr string) (net.Conn, error) {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return nil, err
	}
	defer in.end()
	c, err := in.engine.DialNode(ctx, addr, true)
	return c, in.mapError(err)
}

// DialClient is like DialNode but does not send the inter-node credentials. The caller must
// authenticate with SASL and is subject to the listener's authorization. Until then, a TLS
// connection is identified by this node's certificate.
func (l *Log) DialClient(ctx context.Context, addr string) (net.Conn, error) {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return nil, err
	}
	defer in.end()
	c, err := in.engine.DialNode(ctx, addr, false)
	return c, in.mapError(err)
}

// SetReplicationFactor changes the replication factor of a topic that has its shards to itself. It
// returns once the change has started; ClusterInfo shows the progress.
//
// Partitions in a shared shard have that shard's replication factor. For such a topic, the error
// names another topic in the shard; use [Log.SetDefaultReplicationFactor] instead.
func (l *Log) SetReplicationFactor(ctx context.Context, topic string, factor int) error {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	defer in.end()
	return in.mapError(in.engine.SetReplicationFactor(ctx, topic, factor))
}

// InheritsAuthentication is like [Log.RequiresAuthentication], but reports only a requirement that this node's own
// configuration lacks or, on a standalone Log, that no listener has asked for since Open.
func (l *Log) InheritsAuthentication() (inherits bool, changed <-chan struct{}) {
	in := instanceOf(l)
	if in.dialed() || in.inheritsAuthentication == nil {
		return false, nil
	}
	return in.inheritsAuthentication()
}

// ErrNoQuorum is returned by [Log.Ready] on a node that cannot reach a majority of the metadata
// voters, because they are down or the node is isolated. On such a node, the error for an unknown topic
// or queue also matches it, because the topic or queue may have been created since.
var ErrNoQuorum = engine.ErrNoQuorum

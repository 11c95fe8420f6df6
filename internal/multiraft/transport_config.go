package multiraft

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/leatlog/leat/internal/base"
)

// Defaults and limits for TransportConfig.
const (
	DefaultMaxFrameBytes  = 16 << 20
	MinMaxFrameBytes      = 4 << 20 // a Raft snapshot chunk is 2 MiB
	MaxMaxFrameBytes      = 1 << 30
	DefaultMaxConnections = 1024
)

// TransportConfig configures a Transport. Zero values select the defaults.
type TransportConfig struct {
	// NodeID is this node's id, at least 1.
	NodeID base.NodeID
	// ClusterID is the cluster's id, up to 96 bytes. If it is empty, only calls work until
	// SetClusterID is called.
	ClusterID string
	// RaftAddr is the host:port at which peers reach this node. The default is the listener's
	// address.
	RaftAddr string
	// ListenAddr is the address to listen on. The default is RaftAddr.
	ListenAddr string
	// Network listens and dials. The default is TCP.
	Network Network
	// TLS provides the certificates and CAs for mTLS. Nil means plaintext, which requires Insecure
	// for non-loopback addresses.
	TLS TLSSource
	// Insecure allows plaintext on any address. Anyone who can reach the port can then read and
	// modify all data.
	Insecure bool
	// AnyUser lets a node that listens on loopback without TLS connect with the processes of all users.
	// By default, a peer must run as root or as this process's user, where the system can tell.
	AnyUser bool
	// MaxFrameBytes limits the size of a frame from a peer. The largest command that can be
	// proposed is 1 KiB smaller. It must be from 4 MiB to 1 GiB and the same on all nodes. The
	// default is 16 MiB.
	MaxFrameBytes int
	// MaxConnections limits accepted connections, of which a quarter may be in the handshake. A
	// node opens up to 12 connections to each peer, plus one per call. The default is 1024.
	MaxConnections int
	// SnapshotBytesPerSecond limits the combined bandwidth of all Raft snapshots that this node
	// sends, like Kafka's leader.replication.throttled.rate. Zero means no limit.
	SnapshotBytesPerSecond int64
	// Call serves calls from peers. If it is nil, calls return an error.
	Call CallHandler
	// OnLost, if not nil, is called when either side closes a Raft message connection with a node.
	// The node may be down or merely idle. OnLost must not block.
	OnLost func(base.NodeID)
	// OnOther, if not nil, is called with the id of another cluster when a node of that cluster
	// connects to this node or refuses its connection. It must not block.
	OnOther func(clusterID string)
	// OnOld, if not nil, is called for each connection that is refused because its node runs a release before
	// PreviousRelease. It must not block.
	OnOld func(base.NodeID)
	// OnEarly, if not nil, is called when a node of this cluster connects before this node has
	// started replication. It must not block.
	OnEarly func(Peer)
	// OnMember, if not nil, is called when a member of a cluster connects while this node belongs to
	// another cluster, or to none. It must not block.
	OnMember func(Peer)
	// NodeAt returns the id of the node at a Raft address, or 0 if unknown. It is used to name
	// unreachable nodes in logs. If it is nil, only nodes that were reached are named.
	NodeAt func(addr string) base.NodeID
	// Resolve returns the address to dial for a Raft address, which then only names its node (see
	// Transport.SetName). It is called for every connection. The default returns addr.
	Resolve func(addr string) string
	// Verify, if not nil, can reject the node that responded to a connection to a Raft address.
	Verify func(addr string, node base.NodeID) error
	// Clock defaults to the system clock. A nil Logger discards diagnostics.
	Clock  base.Clock
	Logger *slog.Logger
}

func (c TransportConfig) withDefaults() TransportConfig {
	if c.ListenAddr == "" {
		c.ListenAddr = c.RaftAddr
	}
	if c.Network == nil {
		c.Network = TCP{}
	}
	if c.MaxFrameBytes == 0 {
		c.MaxFrameBytes = DefaultMaxFrameBytes
	}
	if c.MaxConnections == 0 {
		c.MaxConnections = DefaultMaxConnections
	}
	if c.NodeAt == nil {
		c.NodeAt = func(string) base.NodeID { return 0 }
	}
	if c.Resolve == nil {
		c.Resolve = func(addr string) string { return addr }
	}
	if c.Clock == nil {
		c.Clock = base.SystemClock{}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func (c *TransportConfig) validate() error {
	switch {
	case c.NodeID == 0:
		return errors.New("replication: NodeID is not set; ids start at 1")
	case len(c.ClusterID) > maxClusterIDBytes:
		return &TooLargeError{What: "ClusterID", Size: len(c.ClusterID), Limit: maxClusterIDBytes}
	case c.ListenAddr == "":
		return errors.New("replication: neither RaftAddr nor ListenAddr is set")
	case !isAddress(c.ListenAddr) && !(c.RaftAddr != "" && c.ListenAddr[0] == ':'): // Listen checks a bare :port
		return fmt.Errorf("replication: listen address %q is not host:port", c.ListenAddr)
	case c.RaftAddr != "" && !isAddress(c.RaftAddr):
		return fmt.Errorf("replication: RaftAddr %q is not host:port", c.RaftAddr)
	case c.MaxFrameBytes < MinMaxFrameBytes || c.MaxFrameBytes > MaxMaxFrameBytes:
		return fmt.Errorf("replication: MaxFrameBytes %d is outside [%d, %d]", c.MaxFrameBytes, MinMaxFrameBytes, MaxMaxFrameBytes)
	case c.MaxConnections < 8:
		return fmt.Errorf("replication: MaxConnections %d is below 8", c.MaxConnections)
	case c.SnapshotBytesPerSecond < 0:
		return fmt.Errorf("replication: SnapshotBytesPerSecond %d is negative", c.SnapshotBytesPerSecond)
	}
	for _, addr := range []string{c.ListenAddr, c.RaftAddr} {
		if c.TLS == nil && !c.Insecure && addr != "" && !base.IsLoopback(addr) {
			return fmt.Errorf("replication: %s: %w", addr, ErrInsecure)
		}
	}
	return nil
}

package core

import (
	"crypto/tls"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Config is a validated cluster configuration with defaults applied.
type Config struct {
	NodeID                 uint64
	RenewNodeID            bool
	ClusterID              string
	RaftAddr               string
	ClientAddr             string
	RaftListen             string
	ClientListen           string
	Listeners              []Listener
	Seeds                  map[uint64]string
	Join                   bool
	MovedFrom              string
	Rack                   string
	TLS                    func() (*tls.Config, error)
	Insecure               bool
	ReplicationFactor      int
	ShardsPerFactor        int
	HeartbeatInterval      time.Duration
	SessionTimeout         time.Duration
	CloseTimeout           time.Duration
	SnapshotBytesPerSecond int64
	ReplaceAfter           time.Duration // negative: never
	DisableBalancing       bool

	// NoAuthentication is set if the main listener turns authentication off, which also opens the Raft port to other users.
	NoAuthentication bool
	// Access has the policies of the node's client listeners.
	Access []*access.Policy

	// SeedsError is the reason that an empty directory cannot start with Seeds and Join, or nil.
	SeedsError error
	// GrowTo is the target replication factor of a cluster that this node forms alone, or from Held.
	GrowTo int
	// Held is the state of a standalone Log in the directory, or nil.
	Held *engine.StandaloneState
	// Spread is leat.TopicConfig.Spread for the topics of Held.
	Spread bool

	// Network and RaftFS default to the operating system's if nil.
	Network multiraft.Network
	RaftFS  *multiraft.FS

	// RaftLogEntries, Numbers and LowestVersion are as in seam.Machine.
	RaftLogEntries int
	Numbers        raftmeta.Numbers
	LowestVersion  bool
}

// Listener is an additional client listener.
type Listener struct {
	Name   string // in lower case
	Addr   string // advertised
	Listen string
}

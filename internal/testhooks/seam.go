// Package testhooks is where tests put something else in place of the machine: a disk in
// memory that can lose what was not synced, and a network that can be cut. Package
// leattest is its user; programs have no use for it.
package testhooks

import (
	"crypto/sha256"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// Machine is what a Log runs on. Zero values are the operating system's.
type Machine struct {
	// FS is where the Log's directory is.
	FS store.FS
	// ApartBytes is that of store.Options.
	ApartBytes int
	// ScrubDelay is that of store.ScrubOptions.
	ScrubDelay time.Duration
	// RaftFS is where a node of a cluster keeps the files that Raft has beside the
	// store.
	RaftFS *replication.FS
	// Network is how the nodes of a cluster reach each other, at both their addresses.
	Network replication.Network
	// RaftLogEntries is after how many entries the Raft logs of a cluster's node are shortened,
	// and how many stay: a log has twice as many at most. 0 is for what replication takes.
	RaftLogEntries int
	// Numbers are the ids from which on a new cluster gives them out, the same on all nodes
	// and whenever they start.
	Numbers raftmeta.Numbers
	// Opened is told of each node of a cluster that was opened.
	Opened func(Node)
}

// Node is a node of a cluster, a *cluster.Node.
type Node interface {
	// ShardHash returns a hash of what the node's replica of a shard holds now, and the applied
	// index that it is of: replicas with the same index have the same. It may be called until
	// the node closes.
	ShardHash(base.ShardID) (sum [sha256.Size]byte, applied base.RaftIndex, err error)
}

// Package seam has the hooks with which tests replace a Log's environment: an in-memory disk that
// can lose unsynced writes, and a network that can be partitioned. It is for package leattest, not
// for applications.
package seam

import (
	"context"
	"crypto/sha256"
	"net"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/raftmeta"
)

// Machine is the environment of a Log. Zero values select the operating system's.
type Machine struct {
	// FS is the file system of the Log's directory. Open replaces it with its views for InMemory, Encryption and ReadOnly.
	FS db.FS
	// ApartBytes, DelaySync and HoldCompactions are passed to db.Options.
	ApartBytes      int
	DelaySync       func()
	HoldCompactions func() bool
	// ScrubDelay is passed to store.ScrubOptions.
	ScrubDelay time.Duration
	// CompactionLaneBytes is passed to maintenance.Options.
	CompactionLaneBytes [2]int64
	// MergeWindow is passed to update.Options.
	MergeWindow time.Duration
	// NoElection is passed to aggregate.Env.
	NoElection bool
	// RaftFS is the file system for a cluster node's Raft files outside the store. It is a
	// *multiraft.FS, or nil to keep them on FS.
	RaftFS RaftFS
	// Network connects the cluster's nodes, at both their Raft and client addresses.
	Network Network
	// RaftLogEntries is the number of entries between Raft log compactions, and the number
	// retained, so a log has at most twice as many. 0 selects package multiraft's default.
	RaftLogEntries int
	// Numbers are the first ids that a new cluster allocates. They must be the same on all nodes
	// and at every start.
	Numbers raftmeta.Numbers
	// LowestVersion makes a new cluster start at the first metadata version, like one that an earlier
	// release has formed.
	LowestVersion bool
	// Labels are the keys and values of further pprof labels for the Log's goroutines.
	Labels []string
	// Opened is called for each cluster node that is opened.
	Opened func(Node)

	// With their real types, these two would slow the compilation of every package that names a leat.Config; see
	// handles.go in the root package.

	// StoreOpened is a func(*store.Store). It is called with the Log's store before Open returns successfully.
	StoreOpened any
	// WrapEngine is a func(engine.Engine) engine.Engine. The Log uses the result in place of its own engine, so that a
	// test can observe or disturb the calls.
	WrapEngine any
}

// Slot holds the Machine of a leat.Config, which embeds it. Its method is not exported, so the Machine is not
// part of the public API.
type Slot struct{ m Machine }

func (s *Slot) machine() *Machine { return &s.m }

// config is a *leat.Config.
type config interface{ machine() *Machine }

// Of returns the Machine of a *leat.Config, to read or change it.
func Of(cfg config) *Machine { return cfg.machine() }

// With returns a copy of a leat.Config that has the Machine m.
func With[C any, P interface {
	*C
	config
}](cfg C, m Machine) C {
	*Of(P(&cfg)) = m
	return cfg
}

// RaftFS stands for *multiraft.FS. This package must not import multiraft, or every program would build dragonboat.
type RaftFS interface {
	Crash(with func())
	Restart()
}

// Network has the methods of multiraft.Network.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Node is the test interface of a *cluster.Node.
type Node interface {
	// ShardHash returns a hash of the node's replica of a shard, and the applied index at which it
	// was computed. Replicas at the same index have the same hash. It may be called until the node
	// closes.
	ShardHash(base.ShardID) (sum [sha256.Size]byte, applied base.RaftIndex, err error)
	// DamagedShards returns the node's replicas that are known to be corrupt, including those that it has not
	// reported to the controller yet.
	DamagedShards() (map[base.ShardID]error, error)
}

type machineKey struct{}

// WithMachine returns a context that passes m to leat.Dial, which uses only its MergeWindow.
func WithMachine(ctx context.Context, m Machine) context.Context {
	return context.WithValue(ctx, machineKey{}, m)
}

// DialMachine returns that setting from a context of WithMachine, or else the zero value.
func DialMachine(ctx context.Context) Machine {
	m, _ := ctx.Value(machineKey{}).(Machine)
	return Machine{MergeWindow: m.MergeWindow}
}

// OnDemand is the negative RetentionCheckInterval and CompactionInterval that package leattest sets. The test has not
// chosen it, so it is not stored in the deletion policy.
const OnDemand time.Duration = -1234

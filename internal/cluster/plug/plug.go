// Package plug connects a Log to package replication.
//
// The root package must not import replication, or every program would build dragonboat. A program that forms a cluster
// therefore passes the code along with the settings: its *replication.Config provides a Node. Open calls that Node with a
// Log, which has the parts that a cluster's engine needs.
package plug

import (
	"context"
	"iter"
	"net"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/directory/loss"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/policy"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// Plug holds a Node, or none. It hides the Node's type, so that naming a leat.Config stays cheap to compile.
type Plug struct{ node any }

// New returns a Plug that holds n.
func New(n Node) Plug { return Plug{n} }

// Source is a leat.Cluster.
type Source interface{ Plug() Plug }

// NodeOf returns the Node of s. It returns nil if s is nil or holds a nil pointer, both of which mean a standalone Log.
func NodeOf(s Source) Node {
	if s == nil {
		return nil
	}
	n, _ := s.Plug().node.(Node)
	return n
}

// Node is the configuration of a cluster node, with the code that runs it.
type Node interface {
	// ID returns the configured id, and WithID a copy of the configuration that has another.
	ID() base.NodeID
	WithID(base.NodeID) Source
	// Bootstrap returns the settings that take effect only when a cluster forms. They are 0 if they are not set.
	Bootstrap() (replicationFactor, shardsPerFactor int)
	// Properties yields the settings by the names of Kafka's broker properties, and DefaultProperties their defaults.
	Properties() iter.Seq2[string, string]
	DefaultProperties() iter.Seq2[string, string]

	// Validate returns an error for the first field that is invalid with any directory.
	Validate() error
	// ValidateFirstStart also checks the seeds as for an empty directory, and the node's certificate.
	ValidateFirstStart() error

	// Open starts the engine, hands it to the Log, and serves the client listeners. It blocks until the node has joined its cluster.
	Open(ctx context.Context, l Log) (Inherits, error)
	// OpenStopped reads the metadata in the store of a node that is not running.
	OpenStopped(s *store.Store, dir string, m *seam.Machine) (loss.Node, error)
}

// Inherits implements leat.Log.InheritsAuthentication.
type Inherits func() (inherits bool, changed <-chan struct{})

// Log is a Log that has opened its store, and has no engine yet.
type Log struct {
	Host    Host
	Machine local.Machine
	Seam    *seam.Machine
	// InMemory and TopicDefaults are as in leat.Config.
	InMemory      bool
	TopicDefaults topicconfig.Config
	Remote        *remote.Service
	Policy        *policy.Keeper
}

// Host has the methods of a Log. They are in an interface, so that the linker leaves the Kafka listener out of a program
// that neither serves it nor forms a cluster.
type Host interface {
	engine.Host
	// SetEngine gives the Log its engine, and returns its users and ACLs. The methods below need the engine.
	SetEngine(engine.Engine) *access.Book
	// EnsureAdmin stores the initial admin user of a listener.
	EnsureAdmin(context.Context, *kafka.Options) error
	// ServeKafka serves a listener with a name, the policy that it has inherited, if any, and the options that configure sets.
	ServeKafka(ctx context.Context, ln net.Listener, name string, inherited *access.Policy, configure func(*kafka.Options)) error
}

package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Backend is what the clients of a Log need: its producers, consumers, transactions and workers. Every Engine is one. So
// is the connection of a dialed Log, which has no store.
type Backend interface {
	Topics
	ConfigReader
	Appender
	Committer
	WorkerQueues
	GroupBackend
	Placer

	// These are documented in Lifecycle, Maintenance and Members.
	Err() error
	CheckReady(ctx context.Context) error
	CloseTimeout() time.Duration
	Leads(p Partition) bool
	LeadersChanged() <-chan struct{}
	Close() error
}

var _ Backend = Engine(nil)

// Placer reports the replicas and leaders of a topic's partitions.
type Placer interface {
	Placements(topic TopicID) []kafkatype.Placement
}

// The errors of a dialed Log. The root package exports the first three.
var (
	ErrDialed = fmt.Errorf("leat: %w on a dialed Log; call it in the process that has opened the directory", errors.ErrUnsupported)
	ErrDenied = errors.New("leat: not authorized")

	ErrUnavailable error = unavailableError{}

	// ErrSnapshotLost is the result of Rows.Durable if the reads have continued in a later snapshot.
	ErrSnapshotLost = fmt.Errorf("%w: the session ended during the reads; read again%.0w", ErrUnavailable, storetype.ErrRowChanged)
)

type unavailableError struct{}

func (unavailableError) Error() string   { return "leat: server unavailable" }
func (unavailableError) Retriable() bool { return true }

type persistentKey struct{}

// Persistent returns a context with which a dialed Log waits for its server without a limit.
func Persistent(ctx context.Context) context.Context {
	if ctx == nil { // the call rejects it
		return nil
	}
	return context.WithValue(ctx, persistentKey{}, true)
}

// IsPersistent reports whether ctx derives from a result of Persistent.
func IsPersistent(ctx context.Context) bool { return ctx.Value(persistentKey{}) != nil }

type endlessKey struct{}

// Endless marks the context of a dialed Log's call whose caller has passed one that can never end.
func Endless(ctx context.Context) context.Context {
	return context.WithValue(ctx, endlessKey{}, ctx.Done())
}

// IsEndless reports whether the program cannot end ctx, so that default timeouts apply.
func IsEndless(ctx context.Context) bool {
	return ctx.Done() == nil || ctx.Value(endlessKey{}) == ctx.Done()
}

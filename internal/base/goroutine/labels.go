package goroutine

import (
	"context"
	"runtime/pprof"
)

// Label keys for leat's goroutines in profiles and goroutine dumps.
const (
	logLabel  = "leat.log"  // Config.Dir
	roleLabel = "leat.role" // one of roleNames
)

// Role identifies the job of one of leat's goroutines.
type Role int

const (
	Append     Role = iota // appends producer batches
	Callback               // runs produce callbacks
	Linger                 // waits for linger.ms
	Retention              // removes old records
	Compaction             // compacts by key
	Scrub                  // checks for corruption
	Member                 // sends a group member's heartbeats and commits
	Queue                  // runs a share partition or a worker
	Watch                  // reads or monitors a watched table
	Remote                 // uploads to the bucket
	Call                   // runs a part of a call, or background work without a role of its own
	roles
)

// roleNames is indexed by role.
var roleNames = [roles]string{"append", "callback", "linger", "retention", "compaction", "scrub", "member", "queue", "watch", "remote", "call"}

// Labels holds one context per role that carries only pprof labels. The contexts are created once,
// so labeling a goroutine does not allocate.
type Labels [roles]context.Context

// NewLabels returns the labels for the Log in dir. more has further keys and values.
func NewLabels(dir string, more ...string) (out Labels) {
	shared := pprof.WithLabels(context.Background(), pprof.Labels(more...))
	for r := range out {
		out[r] = pprof.WithLabels(shared, pprof.Labels(logLabel, dir, roleLabel, roleNames[r]))
	}
	return out
}

// Set replaces the labels of the calling goroutine, so it must be called only on leat's own
// goroutines. A new goroutine otherwise inherits the labels of its creator, usually an application
// goroutine.
func (l *Labels) Set(r Role) { pprof.SetGoroutineLabels(l[r]) }

// With adds the labels that identify the Log to ctx, for a component that names its own goroutines. l may be nil.
func (l *Labels) With(ctx context.Context) context.Context {
	if l == nil {
		return ctx
	}
	var pairs []string
	pprof.ForLabels(l[Call], func(key, value string) bool {
		if key != roleLabel {
			pairs = append(pairs, key, value)
		}
		return true
	})
	return pprof.WithLabels(ctx, pprof.Labels(pairs...))
}

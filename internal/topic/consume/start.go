package consume

import (
	"context"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// A Start determines where to start reading.
type Start struct {
	// Offset returns the offset for p. committed reports whether the reader is limited to committed records, and ctx
	// bounds the requests to other nodes.
	Offset func(ctx context.Context, p *catalog.Partition, committed bool) (base.Offset, error)
	// InTurn is set for a function of the program, which must be called on the caller's goroutine.
	InTurn bool
	// Fresh is set if the offset is not one at which a reader has stopped before; see Cursor.StartFresh.
	Fresh bool
}

// Earliest returns the Start at the log start offset.
func Earliest() Start {
	return Start{Fresh: true, Offset: func(ctx context.Context, p *catalog.Partition, _ bool) (base.Offset, error) {
		low, _, err := p.Bounds(ctx)
		return low, err
	}}
}

// Lookups returns a function for each item, which has the result of lookup. lookup may call s. Unless s.InTurn is set, the
// lookups run in advance and concurrently, until one fails.
func Lookups[T, R any](s Start, items []T, lookup func(T) (R, error)) []func() (R, error) {
	results := make([]func() (R, error), len(items))
	for i, item := range items {
		results[i] = sync.OnceValues(func() (R, error) { return lookup(item) })
	}
	if !s.InTurn {
		_, _ = fanout.Map(results, func(result func() (R, error)) (R, error) { return result() }) // each keeps its error
	}
	return results
}

// Package fanout runs the items of a request concurrently, so that they share fsyncs and round trips.
package fanout

import (
	"cmp"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
)

// width bounds the items of one request that run at once.
const width = 32

// Each calls fn with every index in [0, n), concurrently, and waits for the calls. If one panics, Each panics
// on the caller's goroutine, whose recovery therefore still applies.
func Each(n int, fn func(i int)) {
	if n == 1 {
		fn(0)
		return
	}
	var next atomic.Int64
	var panicked atomic.Pointer[string]
	var workers sync.WaitGroup
	for range min(n, width) {
		workers.Go(func() {
			defer func() {
				if r := recover(); r != nil {
					panicked.Store(new(fmt.Sprintf("%v\n%s", r, debug.Stack())))
				}
			}()
			for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
				fn(i - 1)
			}
		})
	}
	workers.Wait()
	if text := panicked.Load(); text != nil {
		panic(*text)
	}
}

// Map is Each for a function with a result. After an error it starts no more calls, and returns the error of the first item
// that has one.
func Map[T, R any](items []T, fn func(T) (R, error)) ([]R, error) {
	results, errs := make([]R, len(items)), make([]error, len(items))
	var failed atomic.Bool
	Each(len(items), func(i int) {
		if failed.Load() {
			return
		}
		if results[i], errs[i] = fn(items[i]); errs[i] != nil {
			failed.Store(true)
		}
	})
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	return results, nil
}

// Step is the part of an item that waits, and that may run concurrently with those of other items.
type Step func() error

// Batch runs items that also use state that is not safe for concurrent use. Only their Steps leave the caller's
// goroutine. The zero value is an empty Batch.
type Batch struct {
	items []item
	// The items that have a Step: their indexes and keys.
	steps []int
	keys  []any
}

type item struct {
	step    Step
	err     error
	respond func(error)
}

// Add calls prepare, which validates an item and returns its Step, or nil if there is nothing to do. Add or Flush
// later calls respond with the error of either, in the order of the items.
//
// key is comparable, and names what the item changes. prepare sees the effects of earlier items with that key.
func (b *Batch) Add(key any, prepare func() (Step, error), respond func(error)) {
	if len(b.steps) == 0 || len(b.steps) == width || slices.Contains(b.keys, key) {
		b.Flush()
	}
	step, err := prepare()
	if step != nil && err == nil {
		b.steps, b.keys = append(b.steps, len(b.items)), append(b.keys, key)
	}
	b.items = append(b.items, item{step, err, respond})
}

// Flush completes the items that have been added.
func (b *Batch) Flush() {
	Each(len(b.steps), func(i int) {
		it := &b.items[b.steps[i]]
		it.err = it.step()
	})
	for _, it := range b.items {
		it.respond(it.err)
	}
	b.items, b.steps, b.keys = b.items[:0], b.steps[:0], b.keys[:0]
}

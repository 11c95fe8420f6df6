package goroutine

import (
	"errors"
	"sync"
)

// ErrInCallback is returned by a call that would deadlock by waiting for the callback it is made
// from.
var ErrInCallback = errors.New("leat: call from inside a callback would deadlock; call it from another goroutine")

// Callouts tracks which goroutines are running a user callback that the Log waits for: a produce
// callback, a hook or a group member's callback. A call that would wait for the callback it is made
// from returns ErrInCallback instead of deadlocking.
type Callouts struct {
	mu sync.Mutex
	// inside maps each goroutine to the owners of the callbacks it is running, innermost last. An
	// owner is a *Producer, a *ConsumerGroup, a *Topic for AlterTopic, a *Partition for a Start, or
	// nil for a hook.
	inside map[ID][]any
}

// Enter records that this goroutine runs callbacks of owner until leave is called.
func (c *Callouts) Enter(owner any) (leave func()) {
	_, leave = c.EnterNested(owner)
	return leave
}

// EnterNested is like Enter, but also returns the owners of the callbacks that this goroutine is
// already running, innermost last. The caller must not modify the slice.
func (c *Callouts) EnterNested(owner any) (enclosing []any, leave func()) {
	at := Current()
	if at == 0 {
		return nil, func() {}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inside == nil {
		c.inside = make(map[ID][]any)
	}
	enclosing = c.inside[at]
	c.inside[at] = append(enclosing, owner)
	return enclosing, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if rest := c.inside[at]; len(rest) > 1 {
			c.inside[at] = rest[:len(rest)-1]
		} else {
			delete(c.inside, at)
		}
	}
}

// Inside returns the number of goroutines that are running a callback.
func (c *Callouts) Inside() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.inside)
}

// Owners returns the owners of the callbacks that this goroutine is running, innermost last. The
// caller must not modify the slice.
func (c *Callouts) Owners() []any {
	at := Current()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.inside[at]
}

// CheckWait returns ErrInCallback if waiting for owner would deadlock because this goroutine is
// running a hook or one of owner's callbacks. A nil owner matches every callback of the Log.
func (c *Callouts) CheckWait(owner any) error {
	c.mu.Lock()
	none := len(c.inside) == 0
	c.mu.Unlock()
	if none {
		return nil // fast path: skip the goroutine ID lookup
	}
	at := Current()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.inside[at] {
		if owner == nil || o == owner || o == nil {
			return ErrInCallback
		}
	}
	return nil
}

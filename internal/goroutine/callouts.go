package goroutine

import (
	"bytes"
	"errors"
	"runtime"
	"strconv"
	"sync"
)

// ErrInCallback is returned by calls that would wait for the function that they are made in.
var ErrInCallback = errors.New("leat: called in a callback that the call would wait for; call it from another goroutine")

// Callouts knows which goroutines are inside of a function of the program's that the
// Log waits for: produce callbacks, hooks, and what a group member calls. A call that
// would wait for the function that it is made in returns ErrInCallback instead.
type Callouts struct {
	mu sync.Mutex
	// inside has for each goroutine whose functions it runs: a *Producer, a
	// *ConsumerGroup, a *Topic for AlterTopic, a *Partition for a Start, or nil for a hook,
	// innermost last.
	inside map[id][]any
}

// Enter notes that functions of owner run on this goroutine until leave is called.
func (c *Callouts) Enter(owner any) (leave func()) {
	_, leave = c.EnterNested(owner)
	return leave
}

// EnterNested is Enter that also returns the owners whose functions this goroutine is in already, innermost
// last. The caller must not change the slice.
func (c *Callouts) EnterNested(owner any) (enclosing []any, leave func()) {
	at := current()
	if at == 0 {
		return nil, func() {}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inside == nil {
		c.inside = make(map[id][]any)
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

// Inside returns how many goroutines are inside of a function.
func (c *Callouts) Inside() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.inside)
}

// Refuse returns ErrInCallback inside of a function that a wait for owner is a wait
// for: one of owner's, or a hook; with nil as the owner, any of the Log's.
func (c *Callouts) Refuse(owner any) error {
	c.mu.Lock()
	none := len(c.inside) == 0
	c.mu.Unlock()
	if none {
		return nil // the usual case, without asking for the goroutine
	}
	at := current()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.inside[at] {
		if owner == nil || o == owner || o == nil {
			return ErrInCallback
		}
	}
	return nil
}

// id tells goroutines apart. 0 is none.
type id uint64

// current returns the id of the calling goroutine, from the first line of its
// stack trace, "goroutine 18 [running]:", since nothing else tells it. It takes about a
// microsecond. Should a later Go write that line differently, it returns 0, and such a call waits.
func current() id {
	var buf [40]byte
	line, ok := bytes.CutPrefix(buf[:runtime.Stack(buf[:], false)], []byte("goroutine "))
	if !ok {
		return 0
	}
	digits, _, _ := bytes.Cut(line, []byte(" "))
	n, err := strconv.ParseUint(string(digits), 10, 64)
	if err != nil {
		return 0
	}
	return id(n)
}

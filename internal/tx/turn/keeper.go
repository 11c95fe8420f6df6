package turn

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The bounds of a kept turn.
const (
	// keepIdle is how long a turn waits for its next use. It covers a caller that repeats at once.
	keepIdle = time.Millisecond
	// keepCallsMax and keepMax bound how long the other nodes wait. No use begins after either is reached.
	keepCallsMax = 16
	keepMax      = 250 * time.Millisecond
)

// Keeper keeps a node's turns between transactions that follow each other closely, because a handover
// to another node costs about a third of a commit. The zero value is ready to use, also concurrently.
//
// A turn has one user at a time, which must call the release function that it was given, once.
type Keeper struct {
	size atomic.Int32 // len(idle)

	mu     sync.Mutex
	idle   []*kept
	closed bool
}

// kept is a turn that the leaders have granted.
type kept struct {
	Request
	granted time.Time
	end     func()

	// Keeper.mu guards the rest.
	served int         // calls so far
	timer  *time.Timer // runs while the turn is idle
}

// Add registers a turn that was just granted, and begins its first use. end hands the turn over. It is
// called once, and must neither block nor use the Keeper.
func (k *Keeper) Add(r Request, end func()) (release func()) {
	t := &kept{Request: r, granted: time.Now(), end: end}
	return func() { k.put(t, r.Calls) }
}

// Reuse returns an idle turn that is as good as a new one for the request. Otherwise it ends the
// idle turns that a new one would wait for.
func (k *Keeper) Reuse(r Request) (release func(), ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if t := k.takeLocked(func(t *kept) bool { return r.Lease <= t.Lease+keepMax && t.Claim.Covers(r.Claim) }); t != nil {
		return func() { k.put(t, r.Calls) }, true
	}
	k.endLocked(func(t *kept) bool { return t.Claim.Conflicts(r.Claim) })
	return nil, false
}

// Extend keeps an idle turn that conflicts with c, if there is one, for a transaction that has not asked
// for a turn.
func (k *Keeper) Extend(c Claim) (release func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if t := k.takeLocked(func(t *kept) bool { return t.Claim.Conflicts(c) }); t != nil {
		return func() { k.put(t, 1) }
	}
	return func() {}
}

// Empty reports whether no turn is idle. It costs one atomic load.
func (k *Keeper) Empty() bool { return k.size.Load() == 0 }

// Close ends the idle turns. The others end when they are released.
func (k *Keeper) Close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closed = true
	k.endLocked(func(*kept) bool { return true })
}

// put ends a use of t by a number of calls.
func (k *Keeper) put(t *kept, calls int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t.served += calls
	if k.closed || t.served >= keepCallsMax || time.Since(t.granted) >= keepMax {
		t.end()
		return
	}
	k.idle = append(k.idle, t)
	k.size.Add(1)
	t.timer = time.AfterFunc(keepIdle, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.endLocked(func(idle *kept) bool { return idle == t })
	})
}

// takeLocked removes and returns the first idle turn that matches, or nil.
func (k *Keeper) takeLocked(match func(*kept) bool) *kept {
	i := slices.IndexFunc(k.idle, match)
	if i < 0 {
		return nil
	}
	t := k.idle[i]
	t.timer.Stop()
	k.idle = slices.Delete(k.idle, i, i+1)
	k.size.Add(-1)
	return t
}

func (k *Keeper) endLocked(match func(*kept) bool) {
	for t := k.takeLocked(match); t != nil; t = k.takeLocked(match) {
		t.end()
	}
}

package turn

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// ticketsMax bounds a Queue.
	ticketsMax = 4096

	// The bounds of a lease. The minimum is far more than a commit takes.
	leaseMin = 2 * time.Second
	LeaseMax = 30 * time.Second
)

// Lease returns how long a turn lasts for a function that is expected to run for the given time.
func Lease(run time.Duration) time.Duration { return min(leaseMin+2*run, LeaseMax) }

// StretchLease returns how long a lease lasts, given the function that extends timeouts while disks are slow. It grows
// twice as much as they do, because a commit in several shards waits for about 20 consecutive fsyncs.
func StretchLease(lease time.Duration, stretch func(time.Duration) time.Duration) time.Duration {
	if longer := stretch(lease); longer > lease {
		lease = 2 * longer
	}
	return min(lease, LeaseMax)
}

// Request describes the use of a turn.
type Request struct {
	Claim Claim
	Lease time.Duration
	// Calls is the number of calls that share the turn's commit, at least 1.
	Calls int
}

// BacksOff reports whether a transaction pauses after the given number of conflicts, before it queues up
// again. A first turn often fails on a commit that was already in flight, and a pause would admit the next
// such commit. Two failed turns point to a writer that takes none.
func BacksOff(conflicts int) bool { return conflicts >= 3 && conflicts%2 == 1 }

// Queue grants turns to conflicting claims in FIFO order. T identifies the owner of a ticket. The zero
// value is an empty Queue, and it is safe for concurrent use.
type Queue[T any] struct {
	size atomic.Int32 // len(tickets)

	mu      sync.Mutex
	tickets []*Ticket[T] // in order of arrival
}

// Ticket is a place in a Queue.
type Ticket[T any] struct {
	Owner T

	q       *Queue[T]
	granted chan struct{} // closed when blocker becomes nil

	// q.mu guards the rest.
	claim   Claim
	blocker *Ticket[T] // an earlier ticket that conflicts with this one; nil once granted
	expiry  *time.Timer
}

// Empty reports whether the Queue has no ticket. It costs one atomic load.
func (q *Queue[T]) Empty() bool { return q.size.Load() == 0 }

// Enter appends a ticket for a claim, which it retains. It returns nil if the Queue is full.
func (q *Queue[T]) Enter(c Claim, owner T) *Ticket[T] {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.tickets) >= ticketsMax {
		return nil
	}
	t := &Ticket[T]{Owner: owner, q: q, granted: make(chan struct{}), claim: c}
	t.waitBehind(q.tickets)
	q.tickets = append(q.tickets, t)
	q.size.Add(1)
	return t
}

// Join adds a claim to the last ticket that conflicts with it, if that ticket is still waiting and
// accept returns true for its owner. The claim thus overtakes no other that it conflicts with. accept
// must not use the Queue.
func (q *Queue[T]) Join(c Claim, accept func(owner T) bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := lastConflict(q.tickets, c)
	if t == nil || t.blocker == nil || !accept(t.Owner) {
		return false
	}
	t.claim = t.claim.Merge(c)
	return true
}

// Find returns the first ticket whose owner matches, or nil.
func (q *Queue[T]) Find(match func(owner T) bool) *Ticket[T] {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.IndexFunc(q.tickets, func(t *Ticket[T]) bool { return match(t.Owner) }); i >= 0 {
		return q.tickets[i]
	}
	return nil
}

// Claimed reports whether any ticket, granted or waiting, conflicts with c.
func (q *Queue[T]) Claimed(c Claim) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return lastConflict(q.tickets, c) != nil
}

// Held reports whether a granted ticket conflicts with c. It ignores the owners for which exempt returns
// true.
func (q *Queue[T]) Held(c Claim, exempt func(owner T) bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.tickets, func(t *Ticket[T]) bool {
		return t.blocker == nil && !exempt(t.Owner) && t.claim.Conflicts(c)
	})
}

func lastConflict[T any](tickets []*Ticket[T], c Claim) *Ticket[T] {
	for _, t := range slices.Backward(tickets) {
		if t.claim.Conflicts(c) {
			return t
		}
	}
	return nil
}

// waitBehind makes t wait for one of the earlier tickets, or grants it.
func (t *Ticket[T]) waitBehind(earlier []*Ticket[T]) {
	t.blocker = lastConflict(earlier, t.claim)
	if t.blocker == nil {
		close(t.granted)
	}
}

// Granted returns a channel that is closed when the turn begins.
func (t *Ticket[T]) Granted() <-chan struct{} { return t.granted }

// Claim returns the ticket's claim, including those that have joined it.
func (t *Ticket[T]) Claim() Claim {
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	return t.claim
}

// ExpireIn makes the ticket leave after d, in place of any earlier deadline. d is real time, since a
// test's clock may be stopped.
func (t *Ticket[T]) ExpireIn(d time.Duration) {
	t.q.mu.Lock()
	defer t.q.mu.Unlock()
	if t.expiry == nil {
		t.expiry = time.AfterFunc(d, t.Leave)
	} else {
		t.expiry.Reset(d)
	}
}

// Leave ends the turn, or the wait for it. It is idempotent.
func (t *Ticket[T]) Leave() {
	q := t.q
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.expiry != nil {
		t.expiry.Stop()
	}
	at := slices.Index(q.tickets, t)
	if at < 0 {
		return
	}
	q.tickets = slices.Delete(q.tickets, at, at+1)
	q.size.Add(-1)
	for i := at; i < len(q.tickets); i++ {
		if next := q.tickets[i]; next.blocker == t {
			next.waitBehind(q.tickets[:i])
		}
	}
}

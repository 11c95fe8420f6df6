package kafka

import (
	"context"
	"sync"
)

// budget is a FIFO semaphore over a number of bytes.
type budget struct {
	mu      sync.Mutex
	free    int64
	total   int64
	waiters []*waiter // oldest first; at most one per connection goroutine
}

type waiter struct {
	n     int64
	ready chan struct{} // closed under mu when n bytes are granted
}

// share is one client address's view of a global budget. The addr budget caps its use, so that one
// address cannot starve the others.
type share struct{ addr, all *budget }

// try is like budget.try for both budgets.
func (s share) try(n int64) bool {
	n = min(n, s.addr.total)
	if !s.addr.try(n) {
		return false
	}
	if !s.all.try(n) {
		s.addr.release(n)
		return false
	}
	return true
}

// acquire is like budget.acquire for both budgets. A caller that waits for its address's budget
// does not occupy the global queue.
func (s share) acquire(ctx context.Context, n int64) (int64, error) {
	n, err := s.addr.acquire(ctx, n)
	if err != nil {
		return 0, err
	}
	if _, err := s.all.acquire(ctx, n); err != nil {
		s.addr.release(n)
		return 0, err
	}
	return n, nil
}

func (s share) release(n int64) {
	s.all.release(n)
	s.addr.release(n)
}

// used returns the number of acquired bytes.
func (b *budget) used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.total - b.free
}

func newBudget(total int64) *budget { return &budget{free: total, total: total} }

// try acquires n bytes without blocking. It fails if they are not free or there are waiters.
func (b *budget) try(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiters) > 0 || b.free < n {
		return false
	}
	b.free -= n
	return true
}

// acquire blocks until it has acquired n bytes, capped at the budget's total. It returns the amount
// to release, or ctx's error.
func (b *budget) acquire(ctx context.Context, n int64) (int64, error) {
	n = min(n, b.total)
	b.mu.Lock()
	if len(b.waiters) == 0 && b.free >= n {
		b.free -= n
		b.mu.Unlock()
		return n, nil
	}
	w := &waiter{n: n, ready: make(chan struct{})}
	b.waiters = append(b.waiters, w)
	b.mu.Unlock()
	select {
	case <-w.ready:
		return n, nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	select {
	case <-w.ready: // the grant raced with the cancellation
		b.free += n
	default:
		for i := range b.waiters {
			if b.waiters[i] == w {
				b.waiters = append(b.waiters[:i], b.waiters[i+1:]...)
				break
			}
		}
	}
	b.grantLocked()
	return 0, context.Cause(ctx)
}

func (b *budget) release(n int64) {
	if n == 0 {
		return
	}
	b.mu.Lock()
	b.free += n
	b.grantLocked()
	b.mu.Unlock()
}

// grantLocked wakes waiters from the head of the queue while their requests fit.
func (b *budget) grantLocked() {
	n := 0
	for n < len(b.waiters) && b.waiters[n].n <= b.free {
		b.free -= b.waiters[n].n
		close(b.waiters[n].ready)
		n++
	}
	rest := copy(b.waiters, b.waiters[n:])
	clear(b.waiters[rest:])
	b.waiters = b.waiters[:rest]
}

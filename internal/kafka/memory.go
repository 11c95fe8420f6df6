package kafka

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/leatlog/leat/internal/base/bufpool"
)

// budget is a FIFO semaphore over a number of bytes that also reports its usage.
type budget struct {
	sem     *semaphore.Weighted
	total   int64
	held    atomic.Int64 // raised after acquiring and lowered before releasing, so at most total
	waiting atomic.Int32 // callers blocked in acquire

	overdrafts *overdrafts // only in a listener's request budget
	debt       debt        // only in an address's request budget
}

func newBudget(total int64) *budget { return &budget{sem: semaphore.NewWeighted(total), total: total} }

// used returns the number of acquired bytes.
func (b *budget) used() int64 { return b.held.Load() }

// try acquires n bytes without blocking. It fails if they are not free or there are waiters.
func (b *budget) try(n int64) bool {
	if !b.sem.TryAcquire(n) {
		return false
	}
	b.held.Add(n)
	return true
}

// acquire blocks until it has acquired n bytes, capped at the budget's total. It returns the amount
// to release, or ctx's cause. Free bytes are acquired even if ctx is done.
func (b *budget) acquire(ctx context.Context, n int64) (int64, error) {
	n = min(n, b.total)
	if b.try(n) {
		return n, nil
	}
	b.waiting.Add(1)
	defer b.waiting.Add(-1)
	if b.sem.Acquire(ctx, n) != nil {
		return 0, context.Cause(ctx)
	}
	b.held.Add(n)
	return n, nil
}

// release returns n bytes. It panics if more are released than were acquired.
func (b *budget) release(n int64) {
	if n != 0 {
		b.held.Add(-n)
		b.sem.Release(n)
	}
}

// budgetShare is one client address's view of a global budget. The addr budget caps its use, so that one
// address cannot starve the others.
type budgetShare struct{ addr, all *budget }

// try is like budget.try for both budgets.
func (s budgetShare) try(n int64) bool {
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
func (s budgetShare) acquire(ctx context.Context, n int64) (int64, error) {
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

// isAwaited reports whether a caller waits for memory of either budget, or for an overdraft that the address uses.
func (s budgetShare) isAwaited() bool {
	return s.addr.waiting.Load() > 0 || s.all.waiting.Load() > 0 || s.addr.debt.isAwaited(s.all.overdrafts)
}

func (s budgetShare) release(n int64) {
	n = s.addr.debt.repay(s.all.overdrafts, n)
	s.all.release(n)
	s.addr.release(n)
}

// pooledBytesMin is the size of the smallest buffer that the listener takes from its pool.
const pooledBytesMin = 16 << 10

// lease is a set of pooled buffers that are released together. It is not safe for concurrent use.
type lease struct {
	from    *bufpool.Pool
	buffers []*bufpool.Buffer
	rest    []byte // unused tail of the last buffer shared by small allocations
	bytes   int    // total size of buffers
}

// alloc returns n bytes, not zeroed, that are valid until release. Small allocations share a
// buffer.
func (l *lease) alloc(n int) []byte {
	if n <= len(l.rest) {
		b := l.rest[:n:n]
		l.rest = l.rest[n:]
		return b
	}
	p := l.from.Get(max(n, pooledBytesMin))
	l.buffers = append(l.buffers, p)
	l.bytes += len(p.Bytes)
	if n < pooledBytesMin {
		l.rest = p.Bytes[n:]
	}
	return p.Bytes[:n:n]
}

// release returns all buffers to the pool.
func (l *lease) release() { l.cut(0) }

// cut returns all but the first n buffers to the pool.
func (l *lease) cut(n int) {
	for i, p := range l.buffers[n:] {
		l.bytes -= len(p.Bytes)
		p.Free()
		l.buffers[n+i] = nil
	}
	if n < len(l.buffers) {
		l.rest = nil // may alias a returned buffer
	}
	l.buffers = l.buffers[:n]
}

package kafka

import (
	"context"
	"sync"
	"sync/atomic"
)

// step is a point at which a request that holds memory needs more. If such requests filled the budget, none could
// continue, so each step has an overdraft. Its borrowers wait only in later steps, which rules out a cycle.
type step int

const (
	stepFrame  step = iota // the rest of a frame
	stepDecode             // the decoded request
	steps
)

// overdraftDivisor is the ratio of a budget to each overdraft. A larger loan takes the whole overdraft.
const overdraftDivisor = 16

// overdrafts is the memory that a listener lends beyond its request budget.
type overdrafts struct {
	of   [steps]*budget
	lent atomic.Int64
}

func newRequestBudget(total int64) *budget {
	b := newBudget(total)
	b.overdrafts = new(overdrafts)
	for at := range steps {
		b.overdrafts.of[at] = newBudget(total / overdraftDivisor)
	}
	return b
}

// debt is what an address has borrowed. Whatever the address releases repays it first, so that a long request does not
// keep an overdraft while there is other memory for it.
type debt struct {
	mu    sync.Mutex
	owed  [steps]int64
	taken [steps]int64 // of overdrafts.of; at most owed
}

func (d *debt) add(o *overdrafts, at step, owed, taken int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.owed[at] += owed
	d.taken[at] += taken
	o.lent.Add(owed)
}

func (d *debt) isAwaited(o *overdrafts) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for at := range steps {
		if d.taken[at] > 0 && o.of[at].waiting.Load() > 0 {
			return true
		}
	}
	return false
}

// repay returns what is left of n. The last step comes first, because the others depend on it.
func (d *debt) repay(o *overdrafts, n int64) int64 {
	if o == nil || o.lent.Load() == 0 {
		return n
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for at := steps - 1; at >= 0; at-- {
		paid := min(n, d.owed[at])
		n -= paid
		d.owed[at] -= paid
		o.lent.Add(-paid)
		freed := max(d.taken[at]-d.owed[at], 0)
		d.taken[at] -= freed
		o.of[at].release(freed)
	}
	return n
}

// extend is acquire for a request that already holds memory. It takes n bytes of the budget, or borrows rest, whichever
// is possible first. rest is all that the step still needs.
func (s budgetShare) extend(ctx context.Context, at step, n, rest int64) (int64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	overdraft, loan := s.all.overdrafts.of[at], make(chan int64)
	go func() {
		taken, _ := overdraft.acquire(ctx, rest) // fails only with ctx, like the other wait
		cancel()
		loan <- taken
	}()
	got, err := s.acquire(ctx, n)
	cancel()
	taken := <-loan
	if err == nil || taken == 0 {
		overdraft.release(taken)
		return got, err
	}
	s.addr.debt.add(s.all.overdrafts, at, rest, taken)
	return rest, nil
}

// Package gather lets callers that are ready at the same time share one operation, without waiting for callers that are not.
//
// The first caller opens a batch, and lets the goroutines run that are already runnable, above all those that an earlier
// batch has just woken. The batch closes once that has added nothing. So batches grow with the competition for the CPU,
// which is when sharing pays, and an idle process loses microseconds. A timer would cost it a millisecond, and waiting
// for the previous operation a round trip.
package gather

import (
	"runtime"
	"sync"
	"time"
)

const (
	// Busy is the number of concurrent callers from which gathering is worth a yield.
	Busy = 4
	// MembersMax bounds a batch.
	MembersMax = 256
	// yieldsMax bounds the delay of a batch that keeps growing.
	yieldsMax = 8
	// A yield waits for the time slice of every goroutine that computes. One that takes slowYield closes its batch,
	// and callers then stay alone for pauseFactor times as long, up to pauseMax.
	slowYield, pauseFactor, pauseMax = 20 * time.Millisecond, 10, 5 * time.Second
)

// A Point gathers concurrent callers, which bring an item of type T and get a result of type R. The zero value is ready to use.
type Point[T, R any] struct {
	// Window, if not zero, is how long a batch stays open. Tests set it to get batches for certain.
	Window time.Duration
	yield  func() // runtime.Gosched, except in tests

	mu   sync.Mutex
	open *[]*Member[T, R] // nil unless a batch takes further members
	// replied and resumed count the members that Reply has woken, and those of them that have run since.
	replied, resumed uint64
	awaited          uint64    // the value of resumed that openers wait for
	caughtUp         sync.Cond // signaled when it is reached
	pausedUntil      time.Time // see slowYield
}

// A Member is a caller in a batch.
type Member[T, R any] struct {
	Item   T
	result chan R // capacity 1; sent to under Point.mu
	left   bool   // guarded by Point.mu
}

// Join adds a caller to the open batch. If there is none, Join opens one, and also returns it once it has closed, with self
// first. The caller must then Reply to the other members. A member that may get a reply must call Wait without delay.
func (p *Point[T, R]) Join(item T) (self *Member[T, R], batch []*Member[T, R]) {
	self = &Member[T, R]{Item: item, result: make(chan R, 1)}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open != nil {
		*p.open = append(*p.open, self)
		if len(*p.open) == MembersMax {
			p.open = nil
		}
		return self, nil
	}
	own := &[]*Member[T, R]{self}
	if time.Now().Before(p.pausedUntil) {
		return self, *own
	}
	if p.yield == nil {
		p.yield = runtime.Gosched
	}
	p.open = own
	if p.caughtUp.L == nil {
		p.caughtUp.L = &p.mu
	}
	for yields, before := 0, 0; p.open == own && len(*own) > before && yields < yieldsMax; yields++ {
		before = len(*own)
		// With idle processors, a yield alone would return before the woken callers have run.
		for p.awaited = p.replied; p.resumed < p.awaited; {
			p.caughtUp.Wait()
		}
		p.mu.Unlock()
		if yields == 0 {
			time.Sleep(p.Window)
		}
		began := time.Now()
		p.yield()
		took := time.Since(began)
		p.mu.Lock()
		if took >= slowYield && p.Window == 0 {
			p.pausedUntil = began.Add(took + min(pauseFactor*took, pauseMax))
			break
		}
	}
	if p.open == own {
		p.open = nil
	}
	return self, *own
}

// Reply sends members their result. Each gets only one.
func (p *Point[T, R]) Reply(result R, members ...*Member[T, R]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range members {
		if !m.left {
			p.replied++
			m.result <- result
		}
	}
}

// Wait returns the result of a member, or false if leave is closed first. leave may be nil.
func (p *Point[T, R]) Wait(m *Member[T, R], leave <-chan struct{}) (result R, ok bool) {
	select {
	case result = <-m.result:
		ok = true
	case <-leave:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	m.left = true
	if ok || len(m.result) > 0 {
		p.resumed++
		if p.resumed == p.awaited {
			p.caughtUp.Broadcast()
		}
	}
	return result, ok
}

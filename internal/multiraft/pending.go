package multiraft

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/statemachine"
)

// pending is an in-flight request. It is safe for concurrent use.
type pending struct {
	shard *Shard
	bytes int64 // size of a proposal, counted in shard.backlog until settled
	// batch is set for a proposal that retries can join. It outlasts ProposeTimeout while its term does.
	batch batchKey
	began time.Time
	// lost, if not nil, is closed when Raft may have forgotten the request without a result.
	lost <-chan struct{}

	mu      sync.Mutex
	waiting bool                     // a goroutine is receiving from state's channel, which delivers one result
	left    chan struct{}            // if not nil, closed when that goroutine stops waiting
	state   *dragonboat.RequestState // nil once settled
	result  statemachine.Result
	err     error
}

// wait blocks until the request has an outcome, and caches it. If ctx ends or ProposeTimeout elapses first,
// wait may be called again.
func (p *pending) wait(ctx context.Context) error {
	if p.poll() {
		return p.err
	}
	n := p.shard.node
	// A producer's batch stays proposed for longer than ProposeTimeout, so that its retries can join it. Each caller
	// still waits only for that timeout.
	if p.batch != (batchKey{}) {
		var cancel context.CancelFunc
		ctx, cancel = n.withTimeout(ctx)
		defer cancel()
	}
	for !p.receive(ctx) {
		if err := n.fault.err(); err != nil {
			return err
		}
		if p.isLost() && !p.poll() {
			return &NotLeaderError{Shard: p.shard.id}
		}
		if ctx.Err() != nil && !p.poll() { // prefer an available result to the timeout
			if p.batch != (batchKey{}) && time.Since(p.began) >= n.cfg.ProposeTimeout {
				n.counters.settled(ErrTimeout) // each attempt counts, although the proposal stays
			}
			return fmt.Errorf("shard %d: %w: %w", p.shard.id, ErrTimeout, ctx.Err())
		}
	}
	return p.err
}

// receive waits for the result, or for the goroutine that already does. It reports whether the request is settled.
func (p *pending) receive(ctx context.Context) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == nil {
		return true
	}
	var results <-chan dragonboat.RequestResult
	var left <-chan struct{}
	// Several callers can wait for one proposal, but dragonboat delivers the result only once. The first caller
	// receives it for all. If that caller gives up, it closes left, and another one takes its place.
	if !p.waiting {
		p.waiting, results = true, p.state.ResultC()
		defer p.stopWaitingLocked()
	} else {
		if p.left == nil {
			p.left = make(chan struct{})
		}
		left = p.left
	}
	p.mu.Unlock()
	select {
	case r := <-results:
		p.mu.Lock()
		p.settleLocked(r.GetResult(), p.shard.outcome(r))
		return true
	case <-left:
	case <-p.lost:
	case <-ctx.Done():
	case <-p.shard.node.fault.failed:
	}
	p.mu.Lock()
	return p.state == nil
}

func (p *pending) isLost() bool {
	select {
	case <-p.lost:
		return true
	default:
		return false
	}
}

func (p *pending) stopWaitingLocked() {
	p.waiting = false
	if p.left != nil {
		close(p.left)
		p.left = nil
	}
}

func (p *pending) settleLocked(result statemachine.Result, err error) {
	p.result, p.err = result, err
	if p.bytes > 0 {
		p.shard.node.counters.settled(p.err)
	}
	p.state.Release() // does nothing without a result
	p.state = nil
	p.shard.backlog.settled(p.bytes)
}

// poll settles the request if its result is available and no goroutine is waiting for it. It
// reports whether the request is settled.
func (p *pending) poll() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == nil || p.waiting {
		return p.state == nil
	}
	select {
	case r := <-p.state.ResultC():
		p.settleLocked(r.GetResult(), p.shard.outcome(r))
	default:
		if p.outlivedTerm() {
			p.settleLocked(statemachine.Result{}, fmt.Errorf("shard %d: %w", p.shard.id, ErrTimeout))
		}
	}
	return p.state == nil
}

// outlivedTerm reports whether a batch is overdue, and may have been replaced by another leader's entries.
func (p *pending) outlivedTerm() bool {
	if p.batch == (batchKey{}) || time.Since(p.began) < p.shard.node.cfg.ProposeTimeout {
		return false
	}
	leader, term, _ := p.shard.Leader()
	return leader != p.shard.replica || term != p.batch.term
}

// outcome converts a result into an error.
func (s *Shard) outcome(r dragonboat.RequestResult) error {
	if err := s.node.fault.err(); err != nil {
		return err // results from a failed node are meaningless
	}
	switch {
	case r.Completed():
		return nil
	case r.Timeout():
		return fmt.Errorf("shard %d: %w", s.id, ErrTimeout)
	case r.Rejected():
		return fmt.Errorf("shard %d: %w", s.id, ErrRejected)
	case r.Dropped(), r.Aborted():
		return fmt.Errorf("shard %d: %w", s.id, ErrDropped)
	}
	if s.node.isClosing() {
		return ErrClosed
	}
	return fmt.Errorf("shard %d: %w", s.id, ErrShardStopped)
}

func (n *Node) isClosing() bool {
	select {
	case <-n.done:
		return true
	default:
		return false
	}
}

// backlog limits the memory of a shard's proposals. dragonboat's own limit takes effect late, and
// its incoming queue counts entries, not bytes.
type backlog struct {
	limit int64

	mu    sync.Mutex
	bytes int64
	queue []*pending // in proposal order; settled entries are removed from the front
}

// reserve accounts for a command. It returns false if that would exceed the limit.
func (b *backlog) reserve(bytes int64) bool {
	if b.tryReserve(bytes) {
		return true
	}
	// Settle proposals that their callers abandoned.
	b.mu.Lock()
	queue := append([]*pending(nil), b.queue...)
	b.mu.Unlock()
	for _, p := range queue {
		p.poll()
	}
	return b.tryReserve(bytes)
}

func (b *backlog) tryReserve(bytes int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.bytes+bytes > b.limit {
		return false
	}
	b.bytes += bytes
	return true
}

func (b *backlog) settled(bytes int64) {
	if bytes > 0 {
		b.mu.Lock()
		b.bytes -= bytes
		b.mu.Unlock()
	}
}

// add tracks a reserved proposal until it is settled.
func (b *backlog) add(p *pending) {
	b.mu.Lock()
	b.queue = append(b.queue, p)
	var first *pending
	if len(b.queue) > maxUnpolled {
		first = b.queue[0]
	}
	b.mu.Unlock()
	for first != nil && first.poll() {
		next := (*pending)(nil)
		b.mu.Lock()
		if len(b.queue) > 0 && b.queue[0] == first {
			b.queue[0] = nil
			b.queue = b.queue[1:]
			if len(b.queue) > maxUnpolled {
				next = b.queue[0]
			}
		}
		b.mu.Unlock()
		first = next
	}
}

// maxUnpolled is the queue length above which settled proposals are removed.
const maxUnpolled = 16

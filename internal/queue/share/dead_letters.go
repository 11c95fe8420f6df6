package share

import (
	"errors"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
)

const (
	// The limits of one call of Options.MoveDead.
	moveRecordsMax = 256
	moveBytesMax   = 256 << 10
	// The delay after a failed move doubles between these limits.
	moveRetryMin = time.Second
	moveRetryMax = time.Minute
)

// mover is the member that moves dead letters. It runs at the leader, so no other node needs its locks.
var mover = queue.Member{ID: "dead-letters", Embedded: true}

// moveDead moves dead letters until none is left. It is a member like any other, so an unavailable
// dead letter topic delays no step.
func (p *partition) moveDead() {
	backoff := base.NewBackoff(p.m.opts.Clock, moveRetryMin, moveRetryMax)
	for failed := false; p.ctx.Err() == nil; {
		res, err := p.Exchange(p.ctx, sharetype.Request{Request: queue.Request{Member: mover, MaxRecords: moveRecordsMax, MaxBytes: moveBytesMax}, Dead: true})
		if len(res.Deliveries) > 0 {
			if err = p.m.opts.MoveDead(p.ctx, p.Group, base.TopicPartition{Topic: p.Topic, Partition: p.Partition}, mover, res.Deliveries); err != nil {
				_, left := p.Exchange(p.ctx, sharetype.Request{Request: queue.Request{Member: mover}, Leave: queue.Return})
				err = errors.Join(err, left)
			}
		}
		if err != nil && !errors.Is(err, sharetype.ErrNoState) {
			// A lost lock fails one attempt, and a lost leadership unloads the partition before the next.
			if failed && p.ctx.Err() == nil {
				p.reportFailedMove(res.Deliveries, err)
			}
			failed = true
			_ = backoff.Wait(p.ctx, nil) // the loop checks the context
			continue
		}
		failed = false
		backoff.Reset()
		if len(res.Deliveries) == 0 && p.stopMoving() {
			return
		}
	}
}

func (p *partition) reportFailedMove(dead []queue.Delivery, err error) {
	args := []any{"err", err}
	if len(dead) > 0 { // otherwise they could not be acquired
		args = append([]any{"offset", dead[0].Offset, "count", len(dead)}, args...)
	}
	p.warn("moving dead letters failed; retrying", args...)
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	p.m.totals.FailedMoves++
}

// stopMoving reports whether no dead record is waiting. The next one then starts a new goroutine.
func (p *partition) stopMoving() bool {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	p.moving = p.hasDead
	return !p.moving
}

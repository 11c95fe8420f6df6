package process

import (
	"math"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// overdueTime is how long a call may delay the commit of the held records. It is real time, since a test's
// clock may be stopped.
const overdueTime = 20 * time.Millisecond

// overdue is the timer that runs commitOverdue during a slow call.
type overdue struct {
	timer *time.Timer
	// finished is unbuffered. Each run of commitOverdue sends on it once, to the call that started the timer.
	finished chan struct{}
}

func newOverdue(run func()) overdue {
	o := overdue{time.AfterFunc(math.MaxInt64, run), make(chan struct{})}
	o.timer.Stop()
	return o
}

func (o *overdue) start() { o.timer.Reset(overdueTime) }

// stop stops the timer, or waits for the run that it has started.
func (o *overdue) stop() {
	if !o.timer.Stop() {
		<-o.finished
	}
}

// commitOverdue commits the held records while the call for the next record is running. The goroutine of
// Process is in that call, where it reaches the chunk only through p.tx.
//
// If the commit fails, its records cannot be rerun yet, because calls are sequential. The chunk keeps the
// error, as the result of its regular commit.
func (p *Call) commitOverdue() {
	p.env.Member.Labels.Set(goroutine.Append)
	if previous := p.storing; previous != nil {
		select {
		case <-previous.done:
		case p.overdue.finished <- struct{}{}: // the call has returned
			return
		}
	}
	defer func() { p.overdue.finished <- struct{}{} }()
	if p.storing != nil && p.storing.err != nil || p.rejected != nil {
		return
	}
	defer p.tx.Suspend()()
	p.rejected = p.buf.StoreUntil(&p.start, func(head *txbuf.Buffer) error { return p.storeRecords(head, p.held) })
	switch {
	case p.rejected != nil:
	case p.tx.State().Used:
		clear(p.held)
		p.held, p.partial = p.held[:0], true
	default: // the call depends on nothing yet, and gets a new snapshot
		p.rejected = p.drop(nil)
		p.storing = nil
		p.tx.BufferReset()
	}
}

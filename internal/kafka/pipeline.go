package kafka

import (
	"context"
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// appendingBytesMax is the size of a connection's in-flight appends above which reading pauses. It
// is enough to build one commit while the previous commit is fsynced; further requests would only
// wait and use memory.
const appendingBytesMax = 12 << 20

// pipeline tracks a connection's in-flight appends and its unwritten responses, in request order.
// Responses are written one at a time by whichever goroutine finds the head ready. There is no
// dedicated writer goroutine, because most connections are idle.
type pipeline struct {
	slots    chan struct{} // one per unwritten response
	progress chan struct{} // capacity 1; signaled when responses or appending shrinks

	mu        sync.Mutex
	responses []*response
	writing   bool  // a dequeued response is being written
	appending int64 // memory of Produce requests whose append or response is outstanding
}

func newPipeline(inFlight int) *pipeline {
	return &pipeline{slots: make(chan struct{}, inFlight), progress: make(chan struct{}, 1)}
}

// push queues a response. It blocks while the queue is full.
func (l *pipeline) push(ctx context.Context, a *response) error {
	select {
	case l.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	l.mu.Lock()
	l.responses = append(l.responses, a)
	l.mu.Unlock()
	return nil
}

// next dequeues the first response if it is ready and no write is in progress, and returns nil
// otherwise. A caller that receives a response must call written and then next again, so that no
// ready response is left behind.
func (l *pipeline) next() *response {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.writing || len(l.responses) == 0 || l.responses[0].pending.Load() {
		return nil
	}
	a := l.responses[0]
	l.responses[0] = nil
	l.responses = l.responses[1:]
	if len(l.responses) == 0 {
		l.responses = nil // an idle connection retains no backing array
	}
	l.writing = true
	return a
}

func (l *pipeline) written() {
	<-l.slots
	l.mu.Lock()
	l.writing = false
	l.mu.Unlock()
	l.signalProgress()
}

// appendBegins and appendEnds account for the memory of in-flight appends.
func (l *pipeline) appendBegins(n int64) {
	l.mu.Lock()
	l.appending += n
	l.mu.Unlock()
}

func (l *pipeline) appendEnds(n int64) {
	l.mu.Lock()
	l.appending -= n
	l.mu.Unlock()
	l.signalProgress()
}

// signalProgress wakes the reader if it is waiting.
func (l *pipeline) signalProgress() { base.Signal(l.progress) }

// awaitResponses blocks until all queued responses are written. Only the connection's reader may
// call it or awaitAppends.
func (l *pipeline) awaitResponses(ctx context.Context) error {
	return l.await(ctx, func() bool { return len(l.responses) == 0 && !l.writing })
}

// awaitAppends blocks while the in-flight appends exceed appendingBytesMax.
func (l *pipeline) awaitAppends(ctx context.Context) error {
	return l.await(ctx, func() bool { return l.appending <= appendingBytesMax })
}

// await blocks until ok, which is called with mu held, returns true.
func (l *pipeline) await(ctx context.Context, ok func() bool) error {
	for {
		l.mu.Lock()
		done := ok()
		l.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-l.progress:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

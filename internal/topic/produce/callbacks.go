package produce

import "github.com/leatlog/leat/internal/base/goroutine"

// callbackJob is either the callbacks of a batch or a single call.
type callbackJob struct {
	batch *batch
	next  int // index of the batch's next completion
	call  func()
	group *flushGroup
	bytes int64
}

// callBytes is the approximate memory of a queued single call.
const callBytes = 256

// queueCallLocked queues a single call after the pending callbacks. Flush waits for it too.
func (p *Producer) queueCallLocked(call func()) {
	p.queueCallbacksLocked(callbackJob{call: call, group: p.groups[len(p.groups)-1], bytes: callBytes})
}

func (p *Producer) queueCallbacksLocked(j callbackJob) {
	j.group.batches++
	p.callbacks = append(p.callbacks, &j)
	p.callbackBytes += j.bytes
	if !p.callbackRunning {
		p.callbackRunning = true
		go p.runCallbacks() // Close waits for callbackRunning
	}
}

// runCallbacks runs callbacks until the queue is empty. If a callback exits the goroutine, as
// t.FailNow does, a new goroutine continues.
func (p *Producer) runCallbacks() {
	p.Labels.Set(goroutine.Callback)
	leave := p.Callouts.Enter(p)
	ended := false
	defer func() {
		if !ended {
			leave()
			go p.runCallbacks() // Close waits for callbackRunning
		}
	}()
	p.mu.Lock()
	for len(p.callbacks) > 0 {
		j := p.callbacks[0]
		p.mu.Unlock()
		j.run(p.Host)
		p.mu.Lock()
		p.callbacks[0] = nil
		p.callbacks = p.callbacks[1:]
		p.callbackBytes -= j.bytes
		p.grantLocked()
		if j.batch != nil {
			p.recycleLocked(j.batch.completions)
			j.batch.completions = nil
		}
		p.progressed.Broadcast()
		p.batchDoneLocked(j.group)
	}
	p.callbacks = nil
	leave() // before Close returns
	p.callbackRunning = false
	p.progressed.Broadcast()
	p.mu.Unlock()
	ended = true
}

// run runs the job's remaining callbacks.
func (j *callbackJob) run(h Host) {
	if call := j.call; call != nil {
		j.call = nil
		h.Guard("a produce callback", call)
	}
	for j.batch != nil && j.next < len(j.batch.completions) {
		h.Guard("a produce callback", j.runBatch)
	}
}

// runBatch runs the batch's callbacks, starting at j.next.
func (j *callbackJob) runBatch() {
	for b := j.batch; j.next < len(b.completions); {
		c := &b.completions[j.next]
		j.next++ // advance first, so that a callback that panics does not run again
		if c.index == Callback {
			m, err := b.metadata(c)
			c.waiter.Done(Callback, m, err)
		}
	}
}

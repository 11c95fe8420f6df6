package produce

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/engine"
)

// spaceWaiter is a Produce call that is waiting for buffer space.
type spaceWaiter struct {
	bytes   int64
	granted chan struct{} // closed when the bytes are reserved, or on Close
}

// hasSpaceLocked reports whether bytes more can be accepted: the buffer has space for them, and the
// callback backlog does not exceed the buffer size.
func (p *Producer) hasSpaceLocked(bytes int64) bool {
	return (p.buffered+bytes <= p.BufferBytes || p.buffered == 0) && !p.backlogLocked()
}

// backlogLocked reports whether the callback backlog exceeds the buffer size. A single job is no backlog, even if
// its record is larger than the buffer.
func (p *Producer) backlogLocked() bool {
	return p.callbackBytes > p.BufferBytes && len(p.callbacks) > 1
}

// waitSpaceLocked reserves buffer space. It releases p.mu while it waits.
func (p *Producer) waitSpaceLocked(ctx context.Context, bytes int64) error {
	full := func() error {
		return fmt.Errorf("%w: %d of %d bytes (buffer.memory) are in use, and %d bytes are waiting for callbacks", ErrBufferFull, p.buffered, p.BufferBytes, p.callbackBytes)
	}
	if p.NonBlocking {
		return full()
	}
	if err := p.Callouts.CheckWait(p); err != nil { // blocking in a callback could deadlock, because callbacks free space
		return errors.Join(full(), err)
	}
	// Flush the buffered records, or no space would be freed.
	p.flushing++
	if p.startLocked() {
		p.wg.Go(p.run)
	}
	w := &spaceWaiter{bytes: bytes, granted: make(chan struct{})}
	p.space = append(p.space, w)
	p.mu.Unlock()
	var err error
	select {
	case <-w.granted:
	case <-ctx.Done():
		err = ctx.Err()
	}
	p.mu.Lock()
	p.flushing--
	if err != nil {
		for i, x := range p.space {
			if x == w {
				p.space = append(p.space[:i], p.space[i+1:]...)
				p.grantLocked()
				return err
			}
		}
		p.releaseLocked(bytes) // granted in the meantime
		return err
	}
	if p.closed {
		p.releaseLocked(bytes)
		return engine.ErrClosed
	}
	return nil
}

func (p *Producer) releaseLocked(bytes int64) {
	p.buffered -= bytes
	p.grantLocked()
}

func (p *Producer) grantLocked() {
	for len(p.space) > 0 && (p.closed || p.hasSpaceLocked(p.space[0].bytes)) {
		w := p.space[0]
		p.space = p.space[1:]
		p.buffered += w.bytes
		close(w.granted)
	}
}

package produce

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
)

// flushGroup counts the outstanding work that was started between two Flush calls: batches until
// they are stored, and callbacks until they have run.
type flushGroup struct {
	batches int
	sealed  bool          // no more batches are added
	done    chan struct{} // closed when the group is sealed and its count is zero
}

// Flush stores all previously added records without lingering. It blocks until they are durable,
// regardless of acks, and their callbacks have returned. It returns the context's error, a failure of the
// storage after an acknowledgement without an fsync, or else the first failure of a record that had no Waiter.
func (p *Producer) Flush(ctx context.Context) error {
	if p.Closed() {
		return engine.ErrClosed
	}
	return p.flush(ctx)
}

func (p *Producer) flush(ctx context.Context) error {
	p.mu.Lock()
	open := p.groups[len(p.groups)-1]
	open.sealed = true
	p.groups = append(p.groups, &flushGroup{done: make(chan struct{})})
	p.endGroupLocked(open)
	wait := append([]*flushGroup(nil), p.groups[:len(p.groups)-1]...)
	p.flushing++
	if p.startLocked() {
		p.wg.Go(p.run)
	}
	p.mu.Unlock()
	err := func() error {
		for _, g := range wait {
			select {
			case <-g.done:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	}()
	p.mu.Lock()
	p.flushing--
	unsynced := p.unsynced
	p.mu.Unlock()
	if err == nil && unsynced != nil {
		err = unsynced.AwaitDurable(ctx)
	}
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	err, p.silentErr = p.silentErr, nil
	return err
}

func (p *Producer) batchDoneLocked(g *flushGroup) {
	g.batches--
	p.endGroupLocked(g)
}

// endGroupLocked removes a group once it is sealed and its batches have completed.
func (p *Producer) endGroupLocked(g *flushGroup) {
	if !g.sealed || g.batches > 0 {
		return
	}
	for i, x := range p.groups {
		if x == g {
			p.groups = append(p.groups[:i], p.groups[i+1:]...)
			close(g.done)
			return
		}
	}
}

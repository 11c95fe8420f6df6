package multiraft

import (
	"bytes"
	"errors"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// claimTimeout is how long a View waits for the connection that will send it. Connection attempts
// time out much sooner.
const claimTimeout = time.Minute

// outgoing holds the shard Views whose snapshot references were given to dragonboat, until
// dragonboat opens the connections to send them.
type outgoing struct {
	clock base.Clock

	mu      sync.Mutex
	numbers uint64
	waiting map[uint64]*waitingView // by reference number
	closed  bool
	wg      sync.WaitGroup // one goroutine per waiting View
}

type waitingView struct {
	view    *store.View
	claimed chan struct{} // closed by claim and close
}

func newOutgoing(clock base.Clock) *outgoing {
	return &outgoing{clock: clock, waiting: make(map[uint64]*waitingView)}
}

// add takes ownership of v and returns its snapshot reference. The caller of claim must close the
// View; an unclaimed View is closed after claimTimeout.
func (o *outgoing) add(v *store.View) (snapshotRef, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return snapshotRef{}, errors.Join(ErrClosed, v.Close())
	}
	o.numbers++
	t := snapshotRef{shard: v.Shard(), applied: v.Applied(), number: o.numbers}
	w := &waitingView{view: v, claimed: make(chan struct{})}
	o.waiting[t.number] = w
	timer := o.clock.NewTimer(claimTimeout)
	o.wg.Go(func() {
		defer timer.Stop()
		select {
		case <-w.claimed:
		case <-timer.C():
			if v := o.claim(t); v != nil {
				_ = v.Close() // nothing was read from the view
			}
		}
	})
	return t, nil
}

// claim removes and returns the View for a snapshot reference, or nil if there is none.
func (o *outgoing) claim(t snapshotRef) *store.View {
	o.mu.Lock()
	defer o.mu.Unlock()
	w := o.waiting[t.number]
	if w == nil || w.view.Shard() != t.shard || w.view.Applied() != t.applied {
		return nil
	}
	delete(o.waiting, t.number)
	close(w.claimed)
	return w.view
}

// close closes all waiting Views.
func (o *outgoing) close() {
	o.mu.Lock()
	o.closed = true
	for n, w := range o.waiting {
		delete(o.waiting, n)
		close(w.claimed)
		_ = w.view.Close() // nothing was read from the view
	}
	o.mu.Unlock()
	o.wg.Wait()
}

// findSnapshotRef finds the snapshot reference in the first chunk of a Raft snapshot, after
// dragonboat's own header.
func findSnapshotRef(data []byte) (snapshotRef, bool) {
	at := bytes.Index(data, []byte(snapshotRefMagic))
	if at < 0 {
		return snapshotRef{}, false
	}
	t, err := decodeSnapshotRef(data[at:])
	return t, err == nil
}

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// verifyingMax limits the Verify and Bounds calls of feeds, and those of each confirmFloors.
	verifyingMax = 128
	// The timeout of a Verify call doubles from verifyMin to verifyMax, in real time. Offsets are committed without one
	// after verifyAttempts, so that an offline partition does not stop a member's other partitions.
	verifyMin, verifyMax, verifyAttempts = time.Second, 32 * time.Second, 3
)

// history is what consumers have seen of a partition. A server that was rolled back has its old identity, so each new
// session must confirm the history before it fetches from the partition or commits its offsets.
type history struct {
	mu       sync.Mutex
	seen     protocol.History
	epoch    uint64 // the session that is known to have it
	failures int    // of Verify calls in the session failedIn
	failedIn uint64
}

// state also returns how often a session has failed to confirm the history.
func (h *history) state(epoch uint64) (seen protocol.History, confirmed bool, failures int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failedIn == epoch {
		failures = h.failures
	}
	return h.seen, h.epoch >= epoch || h.seen.High == 0, failures
}

// add records an entry of a fetch reply, unless the session has yet to confirm the earlier ones.
func (h *history) add(epoch uint64, got *protocol.Fetched) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.epoch < epoch && h.seen.High > 0 {
		return
	}
	if n := len(got.Batches); n > 0 {
		if last, err := recordbatch.ParseHeader(got.Batches[n-1]); err == nil && last.NextOffset() > h.seen.Last.Next { // the consumer reports an error
			h.seen.Last = protocol.FingerprintOf(&last)
		}
	}
	h.epoch, h.seen.High = epoch, max(h.seen.High, got.High, h.seen.Last.Next)
}

// settle records the result of a Verify call.
func (h *history) settle(epoch uint64, seen protocol.History, failures int, confirmed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !confirmed {
		h.failedIn, h.failures = epoch, failures+1
	} else if h.seen == seen {
		h.epoch = max(h.epoch, epoch)
	}
}

// verify makes one attempt to have a session confirm the history, and stops the Client if that was lost. An error means
// that ctx or the session has ended, that there is no server, or that access is denied.
func (p *partition) verify(ctx context.Context, epoch uint64) error {
	seen, confirmed, failures := p.history.state(epoch)
	if confirmed {
		return nil
	}
	call, err := start(ctx, p.c, protocol.Verify, epoch, at(p, seen))
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, min(verifyMin<<min(failures, 16), verifyMax))
	defer cancel()
	switch lost, err := call.wait(limited); {
	case lost:
		p.c.link.Abandon(fmt.Errorf("%w: the server has lost records of topic %q partition %d in a rollback or a recovery; close the dialed Log, and dial again",
			engine.ErrForeignDirectory, p.topic, p.ref.Partition))
		return p.c.Err()
	case session.Ended(err), ctx.Err() != nil, errors.Is(err, engine.ErrDenied):
		return cmp.Or(ctx.Err(), err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, engine.ErrUnavailable), err != nil && engine.IsRetriable(err):
		p.history.settle(epoch, seen, failures, false)
		return base.Sleep(ctx, base.SystemClock{}, verifyMin/4)
	}
	p.history.settle(epoch, seen, failures, true) // a fetch reports a deletion or corruption
	return nil
}

// confirmedLocked reports whether the reader may fetch in a session. If not, it repeats its request after an attempt to
// verify the history.
func (r *reader) confirmedLocked(ctx context.Context, epoch uint64) bool {
	_, confirmed, _ := r.history.state(epoch)
	if !confirmed && !r.verifying {
		r.verifying = true
		r.c.tasks.Go(func() {
			r.c.verifying <- struct{}{}
			err := r.verify(ctx, epoch)
			<-r.c.verifying
			r.f.mu.Lock()
			defer r.f.mu.Unlock()
			if errors.Is(err, engine.ErrDenied) && !r.want.Close { // the feed's next poll has any other error
				r.receiveLocked(&protocol.Fetched{From: r.want.From, Offsets: r.offsets, Err: err})
				base.Signal(r.f.wake)
			}
			r.verifying, r.want.Report = false, true // the report ends an earlier denial
			r.changeLocked()
		})
	}
	return confirmed
}

// verifyOffsets returns the session in which offsets may be committed: epoch, or with 0 the current one.
func (c *Client) verifyOffsets(ctx context.Context, epoch uint64, offsets []coordinator.OffsetCommit) (uint64, error) {
	epoch = cmp.Or(epoch, c.link.Epoch())
	for _, o := range offsets {
		t := c.o.Catalog.Topic(o.Topic)
		if t == nil || o.Partition < 0 || int(o.Partition) >= len(t.Partitions()) { // the server rejects it
			continue
		}
		for p := t.Partitions()[o.Partition].At.(*partition); ; {
			if _, confirmed, failures := p.history.state(epoch); confirmed || failures >= verifyAttempts {
				break
			}
			if err := p.verify(ctx, epoch); session.Ended(err) {
				return 0, session.ErrNotSent
			} else if err != nil {
				return 0, err
			}
		}
	}
	return epoch, nil
}

// offsetsOf returns the offsets that a request commits.
func offsetsOf(request any) []coordinator.OffsetCommit {
	switch q := request.(type) {
	case *coordinator.CommitRequest:
		return q.Offsets
	case *protocol.CommitRequest:
		if q.Offsets != nil {
			return q.Offsets.Offsets
		}
	}
	return nil
}

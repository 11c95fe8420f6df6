package archive

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

const (
	// closeStall is how long Close waits without progress.
	closeStall = 10 * time.Second
	// closeFailures is the number of failed attempts from which the requests of further ones are no progress.
	closeFailures = 3
	// collectionWait is how long Close waits for a collection.
	collectionWait = 5 * time.Second
	// overdueDeletions is how many objects a collection that was overdue at Open may delete, however long that takes. A short
	// run creates fewer, so space returns even on a slow link.
	overdueDeletions = 8 * deletesAtOnce
)

// Close uploads the remaining commits, waits for the first verification, and stops. It gives up after closeStall without
// progress. No write may be in progress. It returns an error unless all writes are known to be restorable, or the store has failed.
func (b *Backup) Close() error {
	defer b.work.Wait()
	defer b.cancel(engine.ErrClosed)
	if b.source.Checkpoint == nil {
		return nil
	}
	close(b.closing)
	end := b.tap.State().End
	err := b.whileProgressing(b.Wait)
	if s := b.Status(); err == nil && b.Clock.Now().Sub(s.Verified) > verifiedAgeMax {
		err = s.Err // a failing snapshot may hold up the verifications
	}
	b.mu.Lock()
	uploaded := b.confirmed >= end && b.status.Snapshots > 0 && !errors.Is(b.unrestorable, errDamaged)
	b.mu.Unlock()
	if err == nil {
		_ = b.whileProgressing(b.awaitCollection) // the next writer repeats it
	}
	if uploaded && b.ctx.Err() == nil {
		if err := b.whileProgressing(b.sealClosed); err != nil {
			b.Logger.Warn("marking the backup as closed failed; it is complete", "err", err)
		} else {
			b.store.MarkBackedUp()
		}
	}
	switch {
	case err == nil, uploaded && errors.Is(err, errSegmentLost):
		return err
	case b.store.Failure() != nil:
		return nil
	case uploaded:
		return fmt.Errorf("%w: all writes are uploaded, but the backup could not be verified: %w", storetype.ErrRemote, err)
	}
	return fmt.Errorf("%w: the last %v of writes are on disk, but not in the bucket: %w", storetype.ErrRemote, b.Status().Lag.Round(time.Millisecond), err)
}

// whileProgressing calls fn with a context that ends when the backup has stalled, or keeps failing.
func (b *Backup) whileProgressing(fn func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(context.Background())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		before := b.Status().Errors
		for seen, wait := before, closeStall; base.Sleep(ctx, base.SystemClock{}, wait) == nil; {
			s := b.Status()
			failing := s.Err != nil && s.Errors > seen && s.Errors-before >= closeFailures
			seen, wait = s.Errors, closeStall-b.meter.Idle()
			if wait <= 0 || failing {
				cancel(context.DeadlineExceeded)
				return
			}
		}
	})
	return fn(ctx)
}

func (b *Backup) awaitCollection(ctx context.Context) error {
	for timeout := time.After(collectionWait); ; {
		progress := b.progress.Next()
		if !b.collectionDue.Load() {
			return nil
		}
		select {
		case <-progress:
		case <-timeout:
			if !b.collectionOverdue.Load() || b.meter.Deletions() >= overdueDeletions {
				return nil
			}
			timeout = time.After(pauseMin)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// sealClosed ends the epoch, so that any process may continue the backup.
func (b *Backup) sealClosed(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { b.cancel(engine.ErrClosed) })()
	w := b.w.Load()
	w.mu.Lock()
	defer w.mu.Unlock()
	defer b.cancel(engine.ErrClosed) // nothing may follow the seal
	return w.appendLocked(b.ctx, nil, func(h *header) { h.Seal, h.Restorable = sealClosed, h.Time })
}

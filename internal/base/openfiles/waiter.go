package openfiles

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
)

const (
	// MaxWait is how long an operation is retried before its error is returned.
	MaxWait = 2 * time.Minute
	// hurriedWait replaces MaxWait after Shorten is called. The operations of one shortage share it.
	hurriedWait = 2 * time.Second

	// maxPause is the maximum backoff between attempts.
	maxPause = 250 * time.Millisecond
	// interruptions is the number of EINTR failures that are retried without backoff.
	interruptions = 100
)

// Waiter retries file operations that fail with a transient error: too many open files in the
// process or the system, insufficient kernel memory, or interruption by a signal. It is safe for
// concurrent use.
type Waiter struct {
	logger *slog.Logger

	// short is set from a failed operation until all spares have been reopened.
	short   atomic.Bool
	waits   atomic.Bool
	hurried context.Context
	shorten context.CancelFunc
	retries base.Meter

	mu     sync.Mutex
	since  time.Time // when short was set
	giveUp time.Time // the end of hurriedWait in the current shortage, or zero
	wanted int       // target number of spares; 0 after Hurry
	spares []*os.File
}

// NewWaiter returns a Waiter that does not wait until Start is called.
func NewWaiter(logger *slog.Logger) *Waiter {
	return newWaiter(context.Background(), logger)
}

// Child returns a new Waiter whose waits are also shortened with those of w.
func (w *Waiter) Child(logger *slog.Logger) *Waiter { return newWaiter(w.hurried, logger) }

func newWaiter(parent context.Context, logger *slog.Logger) *Waiter {
	w := &Waiter{logger: logger}
	w.hurried, w.shorten = context.WithCancel(parent)
	return w
}

// Start enables retries. Before Start, only EINTR is retried and other errors are returned
// immediately.
//
// The Waiter opens the given number of spare descriptors and releases them one at a time when
// descriptors run out. A few are enough, because storage closes about as many files as it opens.
func (w *Waiter) Start(spares int) {
	w.mu.Lock()
	w.wanted = spares
	w.fillLocked()
	w.mu.Unlock()
	w.waits.Store(true)
}

// Shorten shortens all current and future waits. It may be called more than once.
func (w *Waiter) Shorten() { w.shorten() }

// Hurry calls Shorten and closes the spare descriptors. It may be called more than once.
func (w *Waiter) Hurry() {
	w.Shorten()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.wanted = 0
	for w.releaseSpareLocked() {
	}
}

// fillLocked opens as many of the missing spares as it can, and reports whether the reserve is
// full.
func (w *Waiter) fillLocked() bool {
	for len(w.spares) < w.wanted {
		f, err := os.Open(os.DevNull)
		if err != nil {
			return false
		}
		w.spares = append(w.spares, f)
	}
	return true
}

// releaseSpareLocked closes one spare and reports whether there was one.
func (w *Waiter) releaseSpareLocked() bool {
	n := len(w.spares)
	if n == 0 {
		return false
	}
	_ = w.spares[n-1].Close() // nothing was written
	w.spares = w.spares[:n-1]
	return true
}

// Do calls try until it succeeds, fails with a permanent error, or has been failing for MaxWait.
// name is the file name to log.
func (w *Waiter) Do(name string, try func() error) error {
	err := try()
	if err == nil {
		if w.short.Load() {
			w.noteRecovery()
		}
		return nil
	}
	if !isTransient(err) {
		return err
	}
	return w.retry(name, err, try)
}

// Stalled returns how long operations have been retried without one of them ending, in real time.
func (w *Waiter) Stalled() time.Duration { return w.retries.Stalled() }

// isTransient reports whether the operation may succeed on retry and its failure left no doubt
// about its effect.
func isTransient(err error) bool {
	for _, e := range []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EINTR} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

func (w *Waiter) retry(name string, err error, try func() error) error {
	began := w.retries.Begin()
	defer w.retries.End(began)
	end := began.Add(MaxWait)
	hurried := w.hurried.Done()
	pause := time.Millisecond
	for n := 0; err != nil && isTransient(err); n++ {
		if errors.Is(err, syscall.EINTR) && n < interruptions {
			err = try()
			continue
		}
		if !w.waits.Load() {
			return err
		}
		if !w.noteShortage(name, err) {
			if !time.Now().Before(end) {
				return err
			}
			t := time.NewTimer(pause)
			select {
			case <-t.C:
			case <-hurried:
				t.Stop()
				hurried = nil
				if soon := w.hurriedEnd(); soon.Before(end) {
					end = soon
				}
			}
			pause = base.NextDelay(pause, time.Millisecond, maxPause)
		}
		err = try()
	}
	if err == nil && w.short.Load() {
		w.noteRecovery()
	}
	return err
}

// hurriedEnd returns when the operations of the current shortage fail, once waits are shortened.
func (w *Waiter) hurriedEnd() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.giveUp.IsZero() {
		w.giveUp = time.Now().Add(hurriedWait)
	}
	return w.giveUp
}

// noteShortage records that a file could not be opened, and reports whether it released a spare for
// the next attempt.
func (w *Waiter) noteShortage(name string, err error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.short.Swap(true) {
		w.since, w.giveUp = time.Now(), time.Time{}
		statelog.Waiting(w.logger, slog.LevelWarn, "storage cannot open a file; using reserved file descriptors, then waiting",
			"file", name, "err", err.Error(), "limit", Limit(), "reserve", len(w.spares), "waits_at_most", MaxWait)
	}
	return w.releaseSpareLocked()
}

// noteRecovery ends a descriptor shortage once the reserve is full again.
func (w *Waiter) noteRecovery() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fillLocked() && w.short.Swap(false) {
		w.logger.Info("storage can open files again", "after", time.Since(w.since).Round(time.Millisecond))
	}
}

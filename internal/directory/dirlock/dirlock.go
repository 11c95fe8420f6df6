// Package dirlock locks a data directory before its store opens, and can wait for the current owner. The store then takes
// over the lock, so that no other process gets in between.
package dirlock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/store/db"
)

const (
	// pollInterval is the time between attempts. The operating system's own wait could not be canceled.
	pollInterval = 10 * time.Millisecond
	// warnInterval is the time between the warnings of a long wait.
	warnInterval = time.Minute
)

// Options configure Acquire.
type Options struct {
	FS  db.FS // nil means the OS file system
	Dir string
	// Wait makes Acquire wait while the directory is locked.
	Wait bool
	// Shared excludes only writers, and creates neither the directory nor a file.
	Shared bool
	Logger *slog.Logger
}

// Lock is the lock of a directory. A nil Lock holds nothing. It is not safe for concurrent use.
type Lock struct{ held io.Closer }

// Acquire locks a directory, or returns db.ErrLocked. If ctx ends a wait, the error also matches the context's.
// Waiters get the lock in no particular order.
func Acquire(ctx context.Context, o Options) (*Lock, error) {
	if o.FS == nil {
		o.FS = db.Disk()
	}
	lock := db.LockDir
	if o.Shared {
		lock = db.ShareDir
	}
	try := func() (io.Closer, error) { return lock(o.FS, o.Dir) }
	held, err := try()
	if o.Wait && errors.Is(err, db.ErrLocked) {
		held, err = poll(ctx, try, o.Logger.With("dir", o.Dir))
	}
	if err != nil {
		return nil, fmt.Errorf("leat: opening %s: %w", o.Dir, err)
	}
	return &Lock{held}, nil
}

// Transfer makes the caller responsible for closing the lock. It returns nil if l holds none.
func (l *Lock) Transfer() (held io.Closer) {
	if l != nil {
		held, l.held = l.held, nil
	}
	return held
}

// Release releases the lock, unless it has been transferred. It adds a failure to *err.
func (l *Lock) Release(err *error) {
	if held := l.Transfer(); held != nil {
		if failed := held.Close(); failed != nil {
			*err = errors.Join(*err, failed)
		}
	}
}

// Advise adds the remedies to an error of leat.Open, if the directory was locked and Open has not waited.
func Advise(err error) error {
	if !errors.Is(err, db.ErrLocked) || errors.As(err, new(*waitError)) {
		return err
	}
	return fmt.Errorf(`%w, or wait for it with Config.WaitForLock (--wait-for-lock); Dial and commands such as "leat console --dir" reach a running Log that has `+
		"Config.Socket (--socket), and commands lock a stopped one while they read it", err)
}

// poll uses the system clock, because the other process does not follow the Log's.
func poll(ctx context.Context, try func() (io.Closer, error), logger *slog.Logger) (io.Closer, error) {
	statelog.Waiting(logger, slog.LevelInfo, "waiting for the directory lock")
	began, attempts, warnings := time.Now(), time.Tick(pollInterval), time.Tick(warnInterval)
	waited := func() time.Duration { return time.Since(began).Round(time.Millisecond) }
	for {
		select {
		case <-ctx.Done():
			return nil, &waitError{waited(), ctx.Err()}
		case <-warnings:
			statelog.Waiting(logger, slog.LevelWarn, "still waiting for the directory lock; stop the process that has the directory open", "waited", waited())
		case <-attempts:
			held, err := try()
			if err == nil {
				logger.Info("acquired the directory lock", "waited", waited())
			}
			if !errors.Is(err, db.ErrLocked) {
				return held, err
			}
		}
	}
}

// waitError is the result of a wait that its context has ended.
type waitError struct {
	waited time.Duration
	cause  error
}

func (e *waitError) Error() string {
	return fmt.Sprintf("directory is in use by another process or another Log in this process, after waiting for %v: %v", e.waited, e.cause)
}

func (e *waitError) Unwrap() []error { return []error{db.ErrLocked, e.cause} }

package detach

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"
)

const (
	// Grace is how long a caller waits for the disk after its context has ended.
	Grace = 250 * time.Millisecond
	// DetachGrace replaces Grace in Detach, whose operations have a directory to close.
	DetachGrace = 5 * time.Second
)

// ErrOutcomeUnknown is matched by the error of an operation that may or may not take effect.
var ErrOutcomeUnknown = errors.New("leat: commit outcome unknown")

// Wait receives from done, or returns the error of ctx once it has been done for Grace.
func Wait(ctx context.Context, done <-chan struct{}) error { return wait(ctx, done, Grace) }

func wait(ctx context.Context, done <-chan struct{}, grace time.Duration) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-done:
		return nil
	case <-time.After(grace):
		return ctx.Err()
	}
}

// Detach runs an operation that precedes a Log, and so has no Pool, on a new goroutine. If the operation is abandoned
// and then succeeds, its result goes to discard, unless that is nil. Nothing waits for an abandoned goroutine.
func Detach[T any](ctx context.Context, op func() (T, error), discard func(T)) (none T, _ error) {
	var (
		result     T
		end        ending
		done, left = make(chan struct{}), make(chan struct{})
	)
	go end.run(func() (err error) { result, err = op(); return err }, func() bool {
		select {
		case done <- struct{}{}:
			return true
		case <-left:
			if end.returned && end.err == nil && discard != nil {
				discard(result)
			}
			return false
		}
	})
	if err := wait(ctx, done, DetachGrace); err != nil {
		close(left)
		return none, fmt.Errorf("%w: the directory stays in use until its disk responds: %w", ErrOutcomeUnknown, err)
	}
	return result, end.replay()
}

// ending carries the way in which an operation ended to its caller. Operations run the program's hooks and
// loggers, which may panic or call runtime.Goexit, as t.Fatal does.
type ending struct {
	err      error
	returned bool
	panicked any
}

// run calls op and then, however op ends, deliver. deliver reports whether the caller is still there to call replay.
func (e *ending) run(op func() error, deliver func() bool) {
	defer func() {
		panicked := recover()
		e.panicked = panicked
		if !deliver() && panicked != nil {
			panic(panicked)
		}
	}()
	*e = ending{}
	e.err = op()
	e.returned = true
}

// replay ends as the operation did.
func (e *ending) replay() error {
	if e.panicked != nil {
		panic(e.panicked)
	}
	if !e.returned {
		runtime.Goexit()
	}
	return e.err
}

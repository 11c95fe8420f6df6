package engine

import (
	"context"
	"errors"
	"strings"
)

// Interrupted returns the error of a retry loop whose context ended with the cause ended, after an attempt that
// failed with last, which may be nil. It matches both, but only ended tells a deadline from a cancellation: an
// attempt has its own context, which is also canceled when its caller's deadline passes or its leader changes.
func Interrupted(ended, last error) error {
	switch {
	case last == nil:
		return ended
	case ended == nil:
		return last
	}
	return &interruptedError{ended, last}
}

// interruptedError has no Unwrap method, which would expose the attempt's context error.
type interruptedError struct{ ended, last error }

func (e *interruptedError) Error() string {
	ended, last := e.ended.Error(), e.last.Error()
	if strings.Contains(last, ended) {
		return last
	}
	return ended + "; last attempt: " + last
}

func (e *interruptedError) Is(target error) bool {
	if isContextError(target) && isContextError(e.ended) {
		return errors.Is(e.ended, target)
	}
	return errors.Is(e.ended, target) || errors.Is(e.last, target)
}

func (e *interruptedError) As(target any) bool {
	return errors.As(e.ended, target) || errors.As(e.last, target)
}

func isContextError(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

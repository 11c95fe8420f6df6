package cli

import "fmt"

// UsageError reports an invalid command line.
type UsageError struct{ err error }

func (e *UsageError) Error() string { return e.err.Error() }

func (e *UsageError) Unwrap() error { return e.err }

func Usagef(format string, args ...any) error { return &UsageError{fmt.Errorf(format, args...)} }

// HintError attaches advice to an error.
type HintError struct {
	err  error
	Hint string
}

func (e *HintError) Error() string { return e.err.Error() }

func (e *HintError) Unwrap() error { return e.err }

func Hintf(err error, format string, args ...any) error {
	return &HintError{err, fmt.Sprintf(format, args...)}
}

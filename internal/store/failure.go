package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Failure returns the error that stopped the store from accepting writes, or nil.
func (s *Store) Failure() error { return s.diskErr() }

// diskErr returns the first disk failure, or nil.
func (s *Store) diskErr() error {
	if f := s.failure.Load(); f != nil {
		return *f
	}
	return nil
}

// fail makes the store reject all further writes and freezes the directory. Only the first cause is
// kept.
func (s *Store) fail(cause error) error {
	err := fmt.Errorf("%w: %w", ErrFailed, cause)
	first := s.failure.CompareAndSwap(nil, &err)
	s.fs.Freeze()
	if first {
		s.opts.Logger.Error("storage failed; rejecting all writes", "dir", s.opts.Dir, "err", cause)
		if s.opts.OnFail != nil && s.opened.Load() {
			s.opts.OnFail(err)
		}
	}
	return *s.failure.Load()
}

// failOnPanic, when deferred, fails the store if the write path panics.
func (s *Store) failOnPanic(doing string, err *error) {
	if r := recover(); r != nil {
		*err = s.fail(fmt.Errorf("%s: %v", doing, r))
	}
}

// recoverPanic, when deferred, converts a panic to ErrCorrupt. Pebble panics on some kinds of
// corruption.
func (s *Store) recoverPanic(doing string, err *error) {
	if r := recover(); r != nil {
		*err = errors.Join(*err, fmt.Errorf("%s in %s: %w: %v", doing, s.opts.Dir, ErrCorrupt, r))
	}
}

// readError adds context to a database error, and wraps ErrCorrupt if a file is corrupt.
func (s *Store) readError(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case pebble.IsCorruptionError(err):
		return fmt.Errorf("reading %s from %s: %w: %w", what, s.opts.Dir, ErrCorrupt, err)
	default:
		return fmt.Errorf("reading %s from %s: %w", what, s.opts.Dir, err)
	}
}

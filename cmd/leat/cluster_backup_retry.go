package main

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
)

// retry calls try until it succeeds, fails permanently, or --timeout has passed.
func (s *backupSource) retry(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := s.a.withTimeout(ctx)
	defer cancel()
	err := try(ctx)
	for pause := newRetryPause(); err != nil && isRetriable(err); {
		if pause.Wait(ctx, nil) != nil {
			return timedOut(ctx, err)
		}
		if again := try(ctx); again == nil || ctx.Err() == nil { // otherwise the previous error is more informative
			err = again
		}
	}
	return err
}

// timedOut returns the error of a request that was retried until ctx ended.
func timedOut(ctx context.Context, last error) error {
	err := fmt.Errorf("%w: %w", ctx.Err(), last)
	if errors.Is(ctx.Err(), context.Canceled) || hintOf(last) != "" {
		return err
	}
	return hintf(err, "a backup needs every partition, and every broker that is not fenced: see \"leat cluster status\", or increase --timeout")
}

// isRetriable reports whether a failed request may succeed later.
func isRetriable(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code.Retriable || errors.Is(err, kerr.UnknownTopicID)
	}
	return !errors.Is(err, errors.ErrUnsupported)
}

// newRetryPause returns the backoff for the retries of one request.
func newRetryPause() *base.Backoff {
	return base.NewBackoff(base.SystemClock{}, 100*time.Millisecond, 100*time.Millisecond)
}

// readTwice calls read twice, and fails if the results differ. There is no other way to detect a
// stale or incomplete list of configs, ACLs or quotas.
func readTwice[T any](what string, read func() (T, error)) (T, error) {
	first, err := read()
	if err != nil {
		return first, err
	}
	second, err := read()
	if err == nil && !reflect.DeepEqual(first, second) {
		err = fmt.Errorf("%s differ between two requests", what)
	}
	return second, err
}

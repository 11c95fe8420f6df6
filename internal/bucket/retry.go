package bucket

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"
)

// Attempts is how often Retry tries a request. The pauses add up to about three seconds.
const Attempts = 6

// Retry calls request until it succeeds, fails permanently or has failed Attempts times. It pauses in real time.
func Retry(ctx context.Context, request func() error) error {
	for attempt, pause := 1, 100*time.Millisecond; ; attempt, pause = attempt+1, 2*pause {
		err := request()
		if err == nil || IsPermanent(err) || attempt == Attempts {
			return err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		}
	}
}

// IsPermanent reports whether an immediate repetition of a request would fail with the same error.
func IsPermanent(err error) bool {
	return slices.ContainsFunc([]error{fs.ErrExist, fs.ErrNotExist, fs.ErrPermission, fs.ErrInvalid, ErrNoBucket, ErrMisconfigured, ErrKey, errors.ErrUnsupported},
		func(target error) bool { return errors.Is(err, target) })
}

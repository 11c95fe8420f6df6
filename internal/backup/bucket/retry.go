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

const (
	// outagePauseMax bounds the pause between the rounds of attempts during an outage.
	outagePauseMax = 15 * time.Second
	// throttledMax is how long an available bucket may fail one request. Stores throttle by prefix.
	throttledMax = 5 * time.Minute
)

type outageKey struct{}

// Outages tells Retry how to outlast the outages of a bucket.
type Outages struct {
	// Available makes one request, and reports whether the bucket has served it.
	Available func(context.Context) bool
	// Retrying is called before each further round of attempts and for each stalled request, possibly concurrently.
	Retrying func(error)
	// Delayed is called before each repetition of a request with the time since the first, possibly concurrently. It may be nil.
	Delayed func(time.Duration)
}

// Outlast returns a context with which Retry continues for as long as the bucket is unavailable, or denies all requests.
func Outlast(ctx context.Context, o Outages) context.Context {
	return context.WithValue(ReportStalls(ctx, o.Retrying), outageKey{}, o)
}

// Retry calls request until it succeeds, fails permanently or has failed Attempts times; but see Outlast. It pauses in real time.
func Retry(ctx context.Context, request func() error) error {
	o, outlast := ctx.Value(outageKey{}).(Outages)
	if o.Delayed != nil {
		request = o.timed(request)
	}
	var since time.Time // from which the bucket has been available
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, outagePauseMax) {
		err := attempt(ctx, request)
		if err == nil || !outlast {
			return err
		}
		denied := errors.Is(err, fs.ErrPermission) || errors.Is(err, ErrNoBucket)
		switch {
		case ctx.Err() != nil, errors.Is(err, ErrCorrupt), IsPermanent(err) && !denied:
			return err
		case !o.Available(ctx):
			since = time.Time{}
		case since.IsZero(): // the outage may just have ended
			since = time.Now()
		case denied, time.Since(since) >= throttledMax:
			return err
		}
		o.Retrying(err)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		}
	}
}

func (o Outages) timed(request func() error) func() error {
	began, repeated := time.Now(), false
	return func() error {
		if repeated {
			o.Delayed(time.Since(began))
		}
		repeated = true
		return request()
	}
}

// attempt is one round of Retry.
func attempt(ctx context.Context, request func() error) error {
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
	return !errors.Is(err, ErrExpired) && slices.ContainsFunc([]error{fs.ErrExist, fs.ErrNotExist, fs.ErrPermission, fs.ErrInvalid, ErrNoBucket, ErrMisconfigured, ErrKey, errors.ErrUnsupported},
		func(target error) bool { return errors.Is(err, target) })
}

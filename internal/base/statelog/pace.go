package statelog

import (
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// repeatMin is the initial interval between reports of a persistent error. It doubles up to
	// repeatMax.
	repeatMin = time.Second
	repeatMax = 10 * time.Second
	// retryInterval is the time between attempts while the error persists.
	retryInterval = 100 * time.Millisecond
)

// Pace rate-limits an error that recurs on every attempt. The error is reported at once and then at
// a readable rate, however fast an application logs it and retries. Pace uses the wall clock, not
// the Log's clock, which may be frozen: the reports are for people, and recovery must still be
// noticed.
type Pace struct {
	err             error // last reported error, or nil
	reported, tried time.Time
	pause           time.Duration // from the last report to the next
}

// Delay returns how long the next attempt should wait, or 0.
func (p *Pace) Delay() time.Duration {
	if p.err == nil {
		return 0
	}
	return remaining(time.Now(), p.tried, retryInterval)
}

// Err returns the last reported error.
func (p *Pace) Err() error { return p.err }

// Failed records a failed attempt and returns whether to report err. Errors of the same type count
// as the same error whatever their text, unless they differ in matching one of apart.
func (p *Pace) Failed(err error, apart ...error) bool {
	now := time.Now()
	p.tried = now
	switch {
	case p.err == nil || !same(p.err, err, apart):
		p.pause = repeatMin
	case remaining(now, p.reported, p.pause) > 0:
		return false
	default:
		p.pause = base.NextDelay(p.pause, repeatMin, repeatMax)
	}
	p.err, p.reported = err, now
	return true
}

func same(a, b error, apart []error) bool {
	return reflect.TypeOf(a) == reflect.TypeOf(b) &&
		!slices.ContainsFunc(apart, func(e error) bool { return errors.Is(a, e) != errors.Is(b, e) })
}

// remaining returns how much of the interval d, started at since, is left at now.
func remaining(now, since time.Time, d time.Duration) time.Duration {
	return max(0, d-now.Sub(since))
}

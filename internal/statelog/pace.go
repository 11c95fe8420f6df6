package statelog

import (
	"errors"
	"reflect"
	"slices"
	"time"
)

const (
	// retellMin is after how long an error that stays is told again; that doubles up to
	// retellMax.
	retellMin = time.Second
	retellMax = 10 * time.Second
	// retryInterval is the time between two attempts meanwhile.
	retryInterval = 100 * time.Millisecond
)

// Pace is for an error that comes again with every attempt. It is told at once and then at a
// pace that people can read, however often a program asks that logs errors and goes on. As it
// is for people, and has to notice when it is over, it does not go by the Log's clock, which
// may stand still.
type Pace struct {
	err         error // nil: none was told
	told, tried time.Time
	pause       time.Duration // after told
}

// Rests returns how long the next attempt should wait, 0 for not at all.
func (p *Pace) Rests() time.Duration {
	if p.err == nil {
		return 0
	}
	return remaining(time.Now(), p.tried, retryInterval)
}

// Err returns the error that was told last.
func (p *Pace) Err() error { return p.err }

// Failed takes note of an attempt that failed, and reports whether to tell the error. To people
// errors of one type say the same, whatever changed in their text, but for those that are one
// of apart.
func (p *Pace) Failed(err error, apart ...error) bool {
	now := time.Now()
	p.tried = now
	switch {
	case p.err == nil || !same(p.err, err, apart):
		p.pause = retellMin
	case remaining(now, p.told, p.pause) > 0:
		return false
	default:
		p.pause = min(2*p.pause, retellMax)
	}
	p.err, p.told = err, now
	return true
}

func same(a, b error, apart []error) bool {
	return reflect.TypeOf(a) == reflect.TypeOf(b) &&
		!slices.ContainsFunc(apart, func(e error) bool { return errors.Is(a, e) != errors.Is(b, e) })
}

// remaining returns what is left at a time of d since another one.
func remaining(now, since time.Time, d time.Duration) time.Duration {
	return max(0, d-now.Sub(since))
}

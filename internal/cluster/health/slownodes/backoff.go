package slownodes

import "time"

const (
	// A sick node returns after backoffMin without a symptom. Each relapse multiplies that by backoffFactor.
	backoffMin    = 10 * time.Second
	backoffFactor = 4
	backoffMax    = 10 * time.Minute
	// forgetAfter is the time without a symptom after which a node's history no longer counts.
	forgetAfter = 30 * time.Minute
)

// verdict says why a node is sick while its backoff runs.
type verdict struct {
	symptom Symptom
	backoff backoff
}

func (v *verdict) fail(symptom Symptom, now time.Time) {
	if !v.backoff.running(now) { // one fault has several symptoms, and the first is closest to its cause
		v.symptom = symptom
	}
	v.backoff.fail(now)
}

// backoff decides when a sick node returns.
type backoff struct {
	length time.Duration
	failed time.Time // when the node last had a symptom
}

func (b *backoff) running(now time.Time) bool { return now.Sub(b.failed) < b.length }

// prolonged reports whether the backoff would have ended without the earlier relapses.
func (b *backoff) prolonged(now time.Time) bool {
	return b.running(now) && now.Sub(b.failed) >= backoffMin
}

// fail records a symptom. It restarts a running backoff, and otherwise begins a longer one.
func (b *backoff) fail(now time.Time) {
	if now.Sub(b.failed) >= forgetAfter {
		b.length = 0
	}
	if !b.running(now) {
		b.length = min(max(backoffMin, backoffFactor*b.length), backoffMax)
	}
	b.failed = now
}

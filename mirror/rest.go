package mirror

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	// restBytesPerSecond is the traffic that the retries of lasting faults may cause.
	restBytesPerSecond = 80
	// attemptBytes is about what an attempt costs apart from its records. Its survey adds partitionBytes for each partition.
	attemptBytes, partitionBytes = 4 << 10, 100
	// restMax bounds a rest if the fault is lasting, and restMaxTransient otherwise.
	restMax, restMaxTransient = 3 * time.Hour, 5 * time.Minute
)

// rest is the state of an extra delay between the retries of a failing partition.
//
// A failing partition transfers the same batch at each retry, for example because the target rejects one of its
// records. With the usual backoff, those retries could fill a slow link for as long as the fault lasts. A rest delays
// them, so that their traffic stays near restBytesPerSecond.
type rest struct {
	since         time.Time // the first failure that caused a rest, or zero
	fetched, sent int       // bytes of the current attempt
	usual         time.Time // cursor.retryAt without the rest
}

// restAfter returns how long a cursor rests after it has failed with err. The result is at most the time for which the
// cursor has been failing, so a short fault causes only a short delay.
func (c *copier) restAfter(cur *cursor, err error) (d time.Duration) {
	r := &cur.rest
	switch {
	case isLasting(err):
		d = min(c.attemptTime(r), restMax)
	case errors.Is(err, errWithheld): // each attempt holds up the other partitions
		d = restMaxTransient
	case r.sent > 0 && errors.As(err, new(*kerr.Error)):
		d = min(c.attemptTime(r), restMaxTransient)
	default:
		return 0
	}
	if r.since.IsZero() {
		r.since = time.Now()
	}
	r.fetched, r.sent = 0, 0
	return min(d, time.Since(r.since))
}

// attemptTime returns how long an attempt takes at a cursor's share of restBytesPerSecond. One survey serves several
// cursors, so its overhead counts once.
func (c *copier) attemptTime(r *rest) time.Duration {
	if c.source.isLocal && c.target.isLocal {
		return 0
	}
	var bytes, failing int64
	if !c.source.isLocal {
		bytes += int64(r.fetched)
	}
	if !c.target.isLocal {
		bytes += int64(r.sent)
	}
	for _, n := range c.failing {
		failing += int64(n)
	}
	overhead := attemptBytes + partitionBytes*len(c.cursors)
	return time.Duration((int64(overhead)+bytes*max(failing, 1))/restBytesPerSecond) * time.Second
}

// endRests returns cursors to their usual backoff, because a retry is wanted or may succeed now.
func (c *copier) endRests(cursors []*cursor) {
	for _, cur := range cursors {
		if !cur.running && cur.rest.usual.Before(cur.retryAt) {
			cur.retryAt = cur.rest.usual
			c.surveyBy(cur.retryAt)
		}
	}
}

// isOnTrial reports whether a cursor is likely to fail again, and should fetch only one batch.
func (c *cursor) isOnTrial() bool { return !c.rest.since.IsZero() }

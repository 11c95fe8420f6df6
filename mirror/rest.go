package mirror

import "time"

const (
	// restBytesPerSecond is the traffic that the retries of a lasting fault may cause in one partition.
	restBytesPerSecond = 80
	// attemptBytes is about what an attempt costs apart from its records. Its survey adds partitionBytes for each partition.
	attemptBytes, partitionBytes = 4 << 10, 100
	// restMax bounds a rest if the fault needs an operator, and restMaxTransient otherwise.
	restMax, restMaxTransient = 3 * time.Hour, 5 * time.Minute
)

// rest prolongs the backoff of a cursor whose attempts move records over a link in vain.
type rest struct {
	since         time.Time // the first of those failures, or zero
	fetched, sent int       // bytes of the current attempt
	usual         time.Time // cursor.retryAt without the rest, or zero if there is none
}

// beginRest delays the retry of a cursor that has just failed with err, by at most the time that it has been failing.
func (c *copier) beginRest(cur *cursor, err error) {
	r, now := &cur.rest, time.Now()
	if r.since.IsZero() {
		r.since = now
	}
	bytes, overhead, limit := 0, 0, restMaxTransient
	if needsOperator(err) {
		overhead, limit = attemptBytes+partitionBytes*len(c.cursors), restMax
	}
	if !c.source.isLocal {
		bytes = overhead + r.fetched
	}
	if !c.target.isLocal {
		bytes = max(bytes, overhead) + r.sent
	}
	r.fetched, r.sent = 0, 0
	if end := now.Add(min(time.Duration(bytes/restBytesPerSecond)*time.Second, now.Sub(r.since), limit)); end.After(cur.retryAt) {
		r.usual, cur.retryAt = cur.retryAt, end
	}
}

// endRests returns cursors to their usual backoff, because a retry is wanted or may succeed now.
func (c *copier) endRests(cursors []*cursor) {
	for _, cur := range cursors {
		if r := &cur.rest; !cur.running && !r.usual.IsZero() {
			cur.retryAt, r.usual = r.usual, time.Time{}
			c.surveyBy(cur.retryAt)
		}
	}
}

// isOnTrial reports whether a cursor is likely to fail again, and should fetch only one batch.
func (c *cursor) isOnTrial() bool { return !c.rest.since.IsZero() }

package mirror

import (
	"errors"
	"time"
)

// Kafka replaces a Fetch response that would exceed a quota by an empty one, and forgets unused quota after about 11 s. So
// no consumer gets a batch above the bytes of that time, nor the other partitions of its response. leat sends the batch,
// and throttles afterwards.

// withheldTimeout is how long a quota may make all responses empty.
const withheldTimeout = 30 * time.Second

var errWithheld = errors.New("the broker's quota withholds a batch; consumer_byte_rate must be above a tenth of its size")

// checkWithheld takes a result of the session. Once responses have been withheld for too long, it isolates their
// cursors, and returns errWithheld for one that is isolated already.
func (s *session) checkWithheld(result *fetch) error {
	first := result.chunks[0].cursor
	isLeat := first.route.source.clock.isKnown()
	switch {
	case result.err != nil || result.resp.ThrottleMillis == 0 || len(result.resp.Topics) > 0 || isLeat:
		s.withheld, first.isolated = time.Time{}, false
	case first.isolated && first.isOnTrial(): // a retry must not hold up the others again
		return errWithheld
	case s.withheld.IsZero():
		s.withheld = time.Now()
	case time.Since(s.withheld) >= withheldTimeout:
		s.withheld = time.Time{}
		if first.isolated {
			return errWithheld
		}
		for _, c := range result.chunks {
			c.cursor.isolated = true
		}
	}
	return nil
}

// isolate reduces a request to its isolated cursor with the lowest index, and reports whether it has one.
func (f *fetch) isolate() bool {
	var only *chunk
	for _, c := range f.chunks {
		if c.cursor.isolated && (only == nil || c.cursor.index < only.cursor.index) {
			only = c
		}
	}
	if only != nil {
		f.chunks = []*chunk{only}
	}
	return only != nil
}

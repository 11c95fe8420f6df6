package expiry

import (
	"math"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Header sets a row's deadline, in decimal Unix milliseconds. Of repeated headers, the last counts.
// A malformed value is ignored.
const Header = recordbatch.ExpiresHeader

// Never is the deadline of a row that does not expire.
const Never int64 = math.MaxInt64

// TTL is a table's time to live. If it is 0, no row expires. If it is negative, only rows with a
// Header do.
type TTL time.Duration

// Expired reports whether a row's deadline is now or earlier.
func (ttl TTL) Expired(r *storetype.Row, now int64) bool {
	return ttl != 0 && ttl.Deadline(r, nil) <= now
}

// Deadline returns the deadline of a row in a table with a TTL.
func (ttl TTL) Deadline(r *storetype.Row, cs clockguard.Corrections) int64 {
	deadline := ttl.after(r.Timestamp)
	for _, h := range r.Headers {
		if h.Key == Header {
			deadline, _ = ttl.parse(h.Value, r.Timestamp)
		}
	}
	return ttl.corrected(deadline, r.Timestamp, cs)
}

// corrected moves the deadline of a row that was written while the clock was wrong. A Header that was still in
// the future by the true time stays as it is, because it may not come from that clock.
func (ttl TTL) corrected(deadline, timestamp int64, cs clockguard.Corrections) int64 {
	written := cs.Latest(timestamp)
	if deadline == ttl.after(timestamp) {
		return ttl.after(written)
	}
	if timestamp < deadline && deadline <= written {
		return written + (deadline - timestamp)
	}
	return deadline
}

// deadline returns the deadline of the row that a record writes. ok is false if its Header is
// malformed.
func (ttl TTL) deadline(r *recordbatch.Record) (deadline int64, ok bool) {
	deadline, ok = ttl.after(r.Timestamp), true
	for key, value := range r.AllHeaders() {
		if string(key) == Header {
			deadline, ok = ttl.parse(value, r.Timestamp)
		}
	}
	return deadline, ok
}

// parse returns the deadline in a Header or, if it is malformed, that of a row without one.
func (ttl TTL) parse(value []byte, timestamp int64) (deadline int64, ok bool) {
	deadline, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return ttl.after(timestamp), false
	}
	return deadline, true
}

// after returns the deadline of a row without a Header. The age of a record with Kafka's null
// timestamp is unknown, so its row is kept.
func (ttl TTL) after(timestamp int64) int64 {
	ms := time.Duration(ttl).Milliseconds()
	if ttl <= 0 || timestamp == -1 || timestamp > Never-ms {
		return Never
	}
	return timestamp + ms
}

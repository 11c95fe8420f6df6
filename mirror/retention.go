package mirror

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/table/expiry"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

const (
	// unlimited is a limit that is not set. Ages can be added to it.
	unlimited = math.MaxInt64 / 4
	// arrivalTime is how soon after its copy a record counts as deleted on arrival.
	arrivalTime = time.Hour
)

// retention is the limits at which a topic deletes records.
type retention struct {
	millis, bytes int64
	config        string // the name of millis
	fromAppend    bool   // the topic replaces timestamps
	unknown       bool   // the broker does not report the limits
}

// retentionOf returns the retention of a topic whose configs are known.
func retentionOf(t *topic) retention {
	r := retention{millis: unlimited, bytes: unlimited, config: retentionTime, fromAppend: t.configs[timestampType] == "LogAppendTime"}
	switch policy, reported := t.configs[cleanupPolicy]; {
	case t.limit(rowTTL) > 0:
		r.millis, r.config = t.limit(rowTTL), rowTTL
	case !reported || strings.Contains(policy, "delete"):
		r.millis, r.bytes, r.unknown = t.bound(retentionTime), t.bound(retentionBytes), t.configs[retentionTime] == ""
	}
	return r
}

// ageMax returns the greatest age of a record that is not deleted on arrival, in milliseconds.
func (r retention) ageMax() int64 { return r.millis - min(r.millis/10, arrivalTime.Milliseconds()) }

// keepsLess reports whether the target may delete records that the source would keep.
func (r *route) keepsLess() bool {
	return r.target.keeps.unknown || r.target.keeps.millis < r.source.keeps.millis || r.backlogBytesMax() < unlimited
}

// backlogBytesMax returns a source partition's share of the target's size limit, if that is below its own limit.
func (r *route) backlogBytesMax() int64 {
	share := float64(r.target.keeps.bytes) * float64(r.target.partitions()) / float64(r.source.partitions())
	if r.paired {
		share = float64(r.target.keeps.bytes)
	}
	if r.target.keeps.bytes == unlimited || share >= float64(r.source.keeps.bytes) {
		return unlimited
	}
	return int64(share)
}

// checkArrival returns ErrTargetRetention if the target would delete a copy on arrival, and sooner than the source
// deletes the original, which has the timestamp written.
func (r *route) checkArrival(record *kgo.Record, written, now int64) error {
	keeps, at := &r.target.keeps, record.Timestamp.UnixMilli()
	now = max(now, int64(mirrorstate.UnsetBefore)) // the target knows the time, even if this machine does not
	if now-at <= keeps.ageMax() || !r.expiresEarly(record, written) {
		return nil
	}
	return fmt.Errorf("%w: its timestamp is %s, and %q has %s=%d; raise that limit", ErrTargetRetention,
		record.Timestamp.UTC().Format(time.RFC3339), r.target.name, keeps.config, keeps.millis)
}

// expiresEarly reports whether a copy's timestamp makes the target delete it sooner than the source deletes the original.
func (r *route) expiresEarly(record *kgo.Record, written int64) bool {
	keeps, at := &r.target.keeps, record.Timestamp.UnixMilli()
	return at >= 0 && !keeps.fromAppend && at+keeps.millis < written+r.source.keeps.millis && r.expires(record)
}

// flightTime returns how long a copy that has passed checkArrival may stay in flight. That time ends halfway between
// ageMax and the limit, so that every copy has time to arrive, and a retry fails checkArrival.
func (r retention) flightTime(record *kgo.Record, now int64) time.Duration {
	const millisMax = math.MaxInt64 / int64(time.Millisecond)
	age := max(now-record.Timestamp.UnixMilli(), -millisMax)
	return time.Duration(min((r.ageMax()+r.millis)/2-age, millisMax)) * time.Millisecond
}

// expires reports whether the target's time limit applies to a copy. A row TTL spares tombstones, and rows with a deadline.
func (r *route) expires(record *kgo.Record) bool {
	return r.target.keeps.config != rowTTL ||
		record.Value != nil && !slices.ContainsFunc(record.Headers, func(h kgo.RecordHeader) bool { return h.Key == expiry.Header })
}

// backlog is what a cursor has copied without catching up, for up to arrivalTime.
type backlog struct {
	began      time.Time
	bytes      int64
	unfinished int64 // the bytes of the current step
}

// checkBacklog counts a copy, or returns ErrTargetRetention if it would make the target delete copies that have just arrived.
func (c *cursor) checkBacklog(bytes int, limit int64) error {
	if limit == unlimited {
		return nil
	}
	b := &c.backlog
	if time.Since(b.began) >= arrivalTime {
		*b = backlog{began: time.Now()}
	}
	if b.bytes+b.unfinished > 0 && b.bytes+b.unfinished+int64(bytes) > limit {
		return fmt.Errorf("%w: the backlog does not fit in %q, which has %s=%d; raise that limit", ErrTargetRetention,
			c.route.target.name, retentionBytes, c.route.target.keeps.bytes)
	}
	b.unfinished += int64(bytes)
	return nil
}

// arrivedExpired reports whether a span has records that were beyond the target's present limit when they arrived. The
// limit has changed since, the mirror's clock has stepped, or the machine slept while their round was in flight.
func (r *route) arrivedExpired(s mirrorstate.Span) bool {
	return r.target.keeps.millis < r.source.keeps.millis && s.Oldest >= r.target.keeps.millis &&
		(s.Arrived > 0 || !r.target.keeps.fromAppend) // a step also ages copies whose timestamps were replaced
}

// isInDoubt reports whether a span has arrived expired by the mirror's clock alone, so that the target's log start decides.
func (r *route) isInDoubt(s mirrorstate.Span) bool {
	return r.arrivedExpired(s) && s.Arrived == 0 && r.target.keeps.config != rowTTL
}

// awaitsCheck reports whether the target may still delete a span in doubt early, however rarely it checks its retention.
func (r *route) awaitsCheck(s mirrorstate.Span) bool {
	return r.isInDoubt(s) && s.Earlier+s.Ran < r.target.keeps.ageMax()
}

// mayHaveExpired reports whether the target may have deleted a span's first copy after keeping it for its time. For a
// size limit, that is assumed if the mirror could not check when the span became due.
func (r *route) mayHaveExpired(s *mirrorstate.Span, deleteAfter time.Duration) bool {
	return max(s.Oldest, 0)+s.AgeMax() >= r.target.keeps.ageMax() ||
		r.target.keeps.bytes < unlimited && s.AgeMax() > 2*deleteAfter.Milliseconds()+arrivalTime.Milliseconds()
}

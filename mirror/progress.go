package mirror

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// progress is the outcome of the rounds of one step.
type progress struct {
	began    time.Time          // of the first request
	counts   map[*cursor]*tally // of each cursor that has entries
	failures map[*cursor]*failure
}

// tally is what one cursor has copied in a step.
type tally struct {
	Records, Bytes, Skipped int64
	span                    mirrorstate.Span // for DeleteAfter
	agedAt                  time.Time        // the span's first copy has aged since, in addition to span.Oldest
	reached                 mirrorstate.Checkpoint
	ended                   mirrorstate.Time
	reused                  bool // a copy has an offset that the target had assigned before
}

// end completes the tally after the last round of a cursor's step.
func (t *tally) end(cur *cursor) {
	t.reached, t.ended = cur.ahead, mirrorstate.Now()
	t.span.Next, t.span.Arrived = cur.ahead.Next, max(cur.route.target.clock.nowOr(0), 0)
}

// note adds a copy to the span. It was sent after began, and has arrived by the time now.
func (t *tally) note(r *route, record *kgo.Record, began time.Time, now int64) {
	if t.span.End == 0 {
		t.span.To, t.span.End, t.agedAt = int64(record.Partition), record.Offset+1, time.Now()
		if r.target.keeps.fromAppend { // an outage may have delayed only the response
			t.agedAt = began
		}
	}
	if at := record.Timestamp.UnixMilli(); at >= 0 && now-at > t.span.Oldest && !r.target.keeps.fromAppend && r.expires(record) {
		t.span.Oldest = now - at
	}
}

// failure is the first record of a cursor that the target has not acknowledged.
type failure struct {
	err       error
	partition int32 // of the target
	from, to  int64 // the source offsets of all such records in the round
}

func newProgress() *progress {
	return &progress{counts: make(map[*cursor]*tally), failures: make(map[*cursor]*failure)}
}

// add moves each cursor of a round ahead, up to its first failure.
func (p *progress) add(r *round, wall wallClock) {
	var cur *cursor
	var counts *tally
	var failed *failure
	var now int64
	for _, e := range r.entries {
		if e.cursor != cur {
			cur, counts, failed = e.cursor, p.counts[e.cursor], p.failures[e.cursor]
			if counts == nil {
				counts = new(tally)
				p.counts[cur] = counts
			}
			now = cur.route.now(wall)
		}
		if e.err != nil {
			cur.rest.sent += e.bytes
			if failed == nil {
				failed = &failure{err: e.err, partition: e.record.Partition, from: e.next - 1}
				if e.record.Key == nil && cur.route.target.isCompacted() && errors.Is(e.err, kerr.InvalidRecord) { // kgo omits the broker's reason
					failed.err = fmt.Errorf("a compacted topic needs a key, so set one or drop the record in Map: %w", e.err)
				}
				p.failures[cur] = failed
			}
			failed.to = e.next
		}
		if failed != nil {
			continue
		}
		at := &cur.ahead
		at.Next = e.next
		if e.read {
			at.Read, at.Sum, at.Millis = e.next, e.sum, e.millis
		}
		if e.send {
			if was := &cur.state; e.record.Partition == was.To && e.record.Offset >= 0 && e.record.Offset < was.End && was.Target == cur.route.target.id {
				counts.reused = true
			}
			at.Target, at.To, at.End, at.Origin = cur.route.target.id, e.record.Partition, e.record.Offset+1, e.next-1
			at.Moved = at.Moved || at.To != cur.Partition
			counts.Records, counts.Bytes = counts.Records+1, counts.Bytes+int64(e.bytes)
			if cur.originals != nil {
				counts.note(cur.route, &e.record, p.began, now)
			}
		} else if e.read {
			counts.Skipped++
		}
	}
}

func (p *progress) cursors() []*cursor { return slices.Collect(maps.Keys(p.counts)) }

package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/admin"
)

// start is the position at which consume starts in a partition.
type start struct {
	kind   startKind
	offset int64     // the offset for fromOffset; the distance from the end for fromTail
	at     time.Time // for fromTime
}

type startKind int

const (
	fromEarliest startKind = iota
	fromLatest
	fromOffset
	fromTail
	fromTime
)

// parseStart parses --offset and --since. At most one may be set.
func parseStart(offset, since string, now time.Time) (start, error) {
	switch {
	case offset != "" && since != "":
		return start{}, usagef("--offset and --since are mutually exclusive")
	case since != "":
		at, err := parseTime(since, now)
		if err != nil {
			return start{}, usagef("--since: %w", err)
		}
		return start{kind: fromTime, at: at}, nil
	case offset == "" || offset == "earliest":
		return start{kind: fromEarliest}, nil
	case offset == "latest":
		return start{kind: fromLatest}, nil
	}
	n, err := strconv.ParseInt(offset, 10, 64)
	if err != nil {
		return start{}, usagef("--offset %q must be earliest, latest, an offset, or -N for the last N of each partition", offset)
	}
	if n < 0 {
		return start{kind: fromTail, offset: -n}, nil
	}
	return start{kind: fromOffset, offset: n}, nil
}

// parseTime parses an RFC 3339 time, a date, or a duration before now.
func parseTime(s string, now time.Time) (time.Time, error) {
	if d, err := time.ParseDuration(s); err == nil {
		if d < 0 {
			return time.Time{}, fmt.Errorf("%q must not be negative: the duration counts back from now", s)
		}
		return now.Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339Nano, time.DateOnly} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q must be a duration, such as 10m or 36h, or a time, such as 2026-01-31T12:00:00Z", s)
}

// clientOffset converts s to a kgo.Offset.
func (s start) clientOffset() kgo.Offset {
	o := kgo.NewOffset()
	switch s.kind {
	case fromLatest:
		return o.AtEnd()
	case fromOffset:
		return o.At(s.offset)
	case fromTail:
		return o.AtEnd().Relative(-s.offset)
	case fromTime:
		return o.AfterMilli(s.at.UnixMilli())
	}
	return o.AtStart()
}

// resetOffset is the position to use if the start offset is out of range: the nearest offset that
// the partition has.
func (s start) resetOffset() kgo.Offset {
	if s.kind == fromTime {
		return kgo.NewOffset().AtStart()
	}
	return s.clientOffset()
}

// span is the offsets [from, to) of a partition.
type span struct {
	from, to int64
	moved    bool // a record was read since the last isAtEnd
	// emptySince is when the leader began to return nothing at from; zero if it does not.
	emptySince time.Time
}

// spans holds a span for each topic and partition.
type spans map[string]map[int32]span

// resolve returns the span from s to the current end of each partition. If committed is set, the
// end is the last stable offset.
func (s start) resolve(ctx context.Context, client *kgo.Client, partitions map[string][]int32, committed bool) (spans, error) {
	first, err := listOffsets(ctx, client, partitions, admin.Earliest, false)
	if err != nil {
		return nil, fmt.Errorf("listing start offsets: %w", err)
	}
	ends, err := listOffsets(ctx, client, partitions, admin.Latest, committed)
	if err != nil {
		return nil, fmt.Errorf("listing end offsets: %w", err)
	}
	var times admin.Offsets
	if s.kind == fromTime {
		if times, err = listOffsets(ctx, client, partitions, s.at.UnixMilli(), false); err != nil {
			return nil, fmt.Errorf("listing offsets by time: %w", err)
		}
	}
	out := make(spans)
	for topic, numbers := range partitions {
		out[topic] = make(map[int32]span)
		for _, n := range numbers {
			lowest := first.Of(topic, n).At
			sp := span{from: lowest, to: ends.Of(topic, n).At}
			switch s.kind {
			case fromLatest:
				sp.from = sp.to
			case fromOffset:
				sp.from = s.offset
			case fromTail:
				sp.from = sp.to - s.offset
			case fromTime:
				if sp.from = times.Of(topic, n).At; sp.from < 0 { // all records are older
					sp.from = sp.to
				}
			}
			sp.from = min(max(sp.from, lowest), max(sp.to, lowest))
			out[topic][n] = sp
		}
	}
	return out, nil
}

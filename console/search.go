package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/recordbatch"
)

// position is a record's place in time order. No two records of a topic have the same.
type position struct {
	ms        int64
	partition int32
	offset    int64
}

func (r *row) position() position { return position{r.Time.UnixMilli(), r.Partition, r.Offset} }

// String formats p for parsePosition.
func (p position) String() string { return fmt.Sprintf("%d:%d:%d", p.ms, p.partition, p.offset) }

func parsePosition(s string) (*position, error) {
	first, rest, _ := strings.Cut(s, ":")
	second, third, _ := strings.Cut(rest, ":")
	ms, err := strconv.ParseInt(first, 10, 64)
	partition, err2 := strconv.ParseInt(second, 10, 32)
	offset, err3 := strconv.ParseInt(third, 10, 64)
	if cmp.Or(err, err2, err3) != nil {
		return nil, badRequest("%q is not a valid position to continue from. Search again.", s)
	}
	return &position{ms, int32(partition), offset}, nil
}

// search finds the first foundMax matches of a scan in time order. Timestamps need not increase
// within a partition, so the results are provisional until the scan is complete, and the next page
// continues after a position rather than at offsets.
type search struct {
	*scan
	after *position // the last match of the previous page; nil for none
	// best holds the first matches so far. trim sorts it and keeps one more than a page, which shows
	// that there is a next page.
	best  []match
	limit *position // that extra match, after which none is needed; nil until there is one
}

type match struct {
	row
	reported bool
}

func (s *search) compare(a, b position) int {
	if s.back {
		a, b = b, a
	}
	return cmp.Or(cmp.Compare(a.ms, b.ms), cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
}

// run calls progress after each chunk, until the scan is complete or progress returns false.
func (s *search) run(ctx context.Context, progress func() bool) error {
	for {
		var some []*cursor
		for _, p := range s.cursors {
			if p.left() && len(some) < partitionsMax {
				some = append(some, p)
			}
		}
		if len(some) == 0 {
			return nil
		}
		if err := s.locate(ctx, some); err != nil {
			return err
		}
		if err := s.skipOlder(ctx, some); err != nil {
			return err
		}
		some = slices.DeleteFunc(some, func(p *cursor) bool { return !p.left() })
		err := s.console.read(ctx, s.topic, s.nextSpans(some), func(partition int32, r *recordbatch.Record) bool {
			s.consider(ctx, partition, r)
			return true
		})
		s.trim()
		if err != nil || !progress() {
			return err
		}
	}
}

// consider keeps a record if it may belong on the page.
func (s *search) consider(ctx context.Context, partition int32, r *recordbatch.Record) {
	at := position{r.Timestamp, partition, int64(r.Offset)}
	switch {
	case !s.since.IsZero() && at.ms < s.since.UnixMilli():
	case s.after != nil && s.compare(at, *s.after) <= 0:
	case s.limit != nil && s.compare(at, *s.limit) > 0:
	default:
		if found, ok := s.match(ctx, partition, r); ok {
			s.best = append(s.best, match{row: found})
		}
		if len(s.best) == 2*foundMax {
			s.trim()
		}
	}
}

func (s *search) trim() {
	slices.SortFunc(s.best, func(a, b match) int { return s.compare(a.position(), b.position()) })
	if len(s.best) > foundMax {
		s.best = s.best[:foundMax+1]
		s.limit = new(s.best[foundMax].position())
	}
}

// skipOlder ends a backward scan early. All records before the first offset at or after the limit's
// time are older than the limit. A forward scan has no such bound: any later record may be older.
func (s *search) skipOlder(ctx context.Context, places []*cursor) error {
	if !s.back || s.limit == nil || s.limit.ms <= 0 { // negative timestamps have other meanings
		return nil
	}
	client, err := s.console.connect()
	if err != nil {
		return err
	}
	places = slices.DeleteFunc(slices.Clone(places), func(p *cursor) bool { return !p.left() || p.skippedMs == s.limit.ms })
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	firsts := listOffsets(ctx, client, s.topicOf(places), s.limit.ms, false)
	for _, p := range places {
		p.skippedMs = s.limit.ms
		first := firsts.Of(s.topic.Name, p.partition.Number)
		if first.Err != nil {
			continue // reading the whole partition gives the same result
		}
		low := p.high
		if first.At >= 0 {
			low = min(max(p.low, first.At), p.high)
		}
		s.total -= low - p.low
		p.low = low
	}
	return nil
}

// found returns the number of matches on the page.
func (s *search) found() int { return min(len(s.best), foundMax) }

// news returns the matches on the page that it has not returned before, and their ascending indexes.
// Inserting them there, and dropping all rows beyond foundMax, brings a copy of the page up to date.
func (s *search) news() (rows []row, indexes []int) {
	for i := range s.found() {
		if m := &s.best[i]; !m.reported {
			m.reported = true
			rows, indexes = append(rows, m.row), append(indexes, i)
		}
	}
	return rows, indexes
}

// next returns the position at which the next page continues, or "" if there are no more matches.
func (s *search) next() string {
	if s.limit == nil {
		return ""
	}
	return s.best[foundMax-1].position().String()
}

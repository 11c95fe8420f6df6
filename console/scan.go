package console

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/errortext"
)

const (
	// rowsMax is the number of records on a page, and foundMax that of search results.
	rowsMax  = 50
	foundMax = 500
	// partitionsMax bounds the partitions that are read at a time, and followedMax those in a live
	// view.
	partitionsMax = 64
	followedMax   = 1000
	// stepBytes is the approximate size of one read from a partition.
	stepBytes = 2 << 20
	// previewBytes is how much of a key or value the record list shows.
	previewBytes = 300
)

// row is a record in the list.
type row struct {
	Partition  int32
	Offset     int64
	Time       time.Time
	Key, Value preview
	Headers    int
}

// preview is the beginning of a key or value.
type preview struct {
	Text  multiline
	Bytes int  // the full length
	Null  bool // nil, as opposed to empty
	Cut   bool
	origin
}

func newPreview(b []byte) preview {
	p := preview{Bytes: len(b), Null: b == nil, Cut: len(b) > previewBytes}
	p.Text = multiline(strings.Join(strings.Fields(string(visible(b[:min(len(b), previewBytes)]))), " "))
	return p
}

// newKeyPreview keeps all white space, because keys that differ in it are different keys.
func newKeyPreview(b []byte) preview {
	p := newPreview(b)
	p.Text = multiline(oneLine(string(b[:min(len(b), previewBytes)])))
	return p
}

// scan iterates over partitions of a topic, backward from the newest record or forward.
type scan struct {
	console   *Console
	reader    *recordReader
	topic     *topic
	filter    filter
	back      bool
	since     time.Time // start time; zero for none
	cursors   []*cursor
	scanned   int64 // offsets scanned so far
	total     int64 // estimated offsets to scan
	unordered bool  // it is unknown whether the cursors cover the partitions with the newest records
	// waiting has, by partition, the number of wanted offsets from the last stable offset on.
	waiting map[int32]int64

	undecoded int    // records that the filter could search only as bytes
	reason    string // of the first of them
}

// cursor is a scan's position in one partition: [low, high) remains.
type cursor struct {
	partition *partition
	low, high int64
	located   bool  // if false, low and high are only the requested bounds
	err       error // why the partition is skipped: its offsets are unknown
	step      int64
	skippedMs int64 // the time that skipOlder last applied
	rows      []row // read but not yet returned; the next row is last
}

func (p *cursor) left() bool { return p.err == nil && p.low < p.high }

// guess estimates the number of offsets of a cursor that is not located.
func (p *cursor) guess() int64 { return max(min(p.high, p.partition.End)-p.low, 0) }

// add adds partitions to the scan, bounded by starts and ends, or else by each partition's own
// range.
func (s *scan) add(partitions []*partition, starts, ends map[int32]int64) {
	s.waiting = make(map[int32]int64)
	for _, p := range partitions {
		at := &cursor{partition: p, low: max(p.Start, starts[p.Number]), high: forever, step: rowsMax}
		if to, ok := ends[p.Number]; ok {
			at.high = to
		}
		if n := p.Records(); n > 0 && p.Bytes > 0 {
			at.step = max(min(at.step, stepBytes*n/p.Bytes), 1)
		}
		if p.End < 0 { // retrying would delay the other partitions
			at.located, at.err = true, cmp.Or(s.topic.offsetsErr, errIncomplete)
		}
		s.total += at.guess()
		s.cursors = append(s.cursors, at)
	}
}

// locate lists the offsets that bound the cursors. A search does this lazily, because for thousands
// of partitions it takes longer than finding the first records.
func (s *scan) locate(ctx context.Context, places []*cursor) error {
	places = slices.DeleteFunc(slices.Clone(places), func(p *cursor) bool { return p.located })
	client, err := s.console.connect()
	if err != nil || len(places) == 0 {
		return err
	}
	asked := s.topicOf(places)
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	written := listOffsets(ctx, client, asked, adminclient.Latest, false) // first, or new records would seem to wait
	stable := listOffsets(ctx, client, asked, adminclient.Latest, true)
	var began adminclient.Offsets
	if !s.since.IsZero() {
		// Times before 1970 would be mistaken for the special negative timestamps.
		began = listOffsets(ctx, client, asked, max(s.since.UnixMilli(), 0), false)
	}
	for _, p := range places {
		s.total -= p.guess()
		end, from := stable.Of(s.topic.Name, p.partition.Number), adminclient.Listed{}
		if began != nil {
			from = began.Of(s.topic.Name, p.partition.Number)
		}
		last := written.Of(s.topic.Name, p.partition.Number)
		p.located, p.err = true, cmp.Or(end.Err, from.Err, last.Err)
		if p.err != nil {
			continue
		}
		if from.At >= 0 {
			p.low = max(p.low, from.At)
		} else {
			p.low = forever // no record at or after that time
		}
		s.waiting[p.partition.Number] = min(p.high, last.At) - max(p.low, end.At)
		p.high = min(p.high, end.At)
		s.total += max(p.high-p.low, 0)
	}
	return context.Cause(ctx)
}

// topicOf returns the partitions of cursors, as listOffsets takes them.
func (s *scan) topicOf(places []*cursor) []*topic {
	t := &topic{Name: s.topic.Name}
	for _, p := range places {
		t.Partitions = append(t.Partitions, p.partition)
	}
	return []*topic{t}
}

// unread returns a message that lists the skipped partitions or reports unknown shapes, or "".
func (s *scan) unread() string {
	var numbers []string
	var err error
	for _, p := range s.cursors {
		if p.err != nil {
			numbers, err = append(numbers, strconv.Itoa(int(p.partition.Number))), p.err
		}
	}
	if unknown := s.reader.shapes[s.topic.Name].err; err == nil && unknown != nil {
		return oneLine(fmt.Sprintf("The result is incomplete. Keys and values are read as bytes, because their shapes are unknown (%v)", errortext.Wrap(unknown, "")))
	}
	if err == nil {
		return ""
	}
	return oneLine(fmt.Sprintf("The result is incomplete. These partitions were not read, because their offsets are unknown: %s (%v)", abbreviateList(numbers), errortext.Wrap(err, "")))
}

// behindTransaction returns a message about the records that an open transaction keeps from being read, or "".
func (s *scan) behindTransaction() string {
	var partitions []string
	for _, number := range slices.Sorted(maps.Keys(s.waiting)) {
		if s.waiting[number] > 0 {
			partitions = append(partitions, fmt.Sprint("partition ", number))
		}
	}
	if len(partitions) == 0 {
		return ""
	}
	return "Records of " + abbreviateList(partitions) + " wait behind an open transaction, and cannot be read until it commits or aborts."
}

// match returns the row of a record that passes the filter.
func (s *scan) match(ctx context.Context, partition int32, record *recordbatch.Record) (row, bool) {
	r := s.reader.read(ctx, s.topic.Name, record)
	if err := s.filter.undecoded(&r); err != nil {
		s.undecoded++
		if s.undecoded == 1 {
			s.reason = fmt.Sprintf("%.500s", err)
		}
	}
	if !s.filter.match(&r) {
		return row{}, false
	}
	return r.row(partition), true
}

// searchedAsBytes returns a sentence about the records in which the filter may have missed a match, or "".
func (s *scan) searchedAsBytes() string {
	if s.undecoded == 0 {
		return ""
	}
	return oneLine(fmt.Sprintf("%s could be searched only as bytes. The first: %s", plural(s.undecoded, "record", "records"), s.reason))
}

// nextSpans moves each cursor past its next chunk, and returns the chunks.
func (s *scan) nextSpans(places []*cursor) []*span {
	spans := make([]*span, len(places))
	for i, p := range places {
		from, to := p.low, min(p.low+p.step, p.high)
		if s.back {
			from, to = max(p.high-p.step, p.low), p.high
			p.high = from
		} else {
			p.low = to
		}
		spans[i] = &span{p.partition, from, to}
		s.scanned += to - from
		most := int64(math.MaxInt32)
		if n := p.partition.Records(); n > 0 && p.partition.Bytes > 0 {
			most = max(stepBytes*n/p.partition.Bytes, 1)
		}
		p.step = min(p.step*4, most)
	}
	return spans
}

// advance reads the next chunk of each cursor into its rows. A small batch can hold millions of
// records, so a cursor keeps a bounded number and leaves the rest for its next chunk.
func (s *scan) advance(ctx context.Context, places []*cursor) error {
	spans := s.nextSpans(places)
	byNumber := make(map[int32]int, len(places))
	for i, p := range places {
		byNumber[p.partition.Number] = i
	}
	keep := max(foundMax/max(len(places), 1), rowsMax)
	err := s.console.read(ctx, s.topic, spans, func(partition int32, r *recordbatch.Record) bool {
		i := byNumber[partition]
		p, at := places[i], int64(r.Offset)
		switch {
		case s.back && len(p.rows) == 2*keep:
			p.rows = slices.Delete(p.rows, 0, keep)
			s.scanned -= p.rows[0].Offset - p.high
			p.high, p.step = p.rows[0].Offset, int64(keep)
		case !s.back && len(p.rows) == keep:
			s.scanned -= p.low - at
			p.low, spans[i].to = at, at
			return true
		}
		shown := s.reader.read(ctx, s.topic.Name, r)
		p.rows = append(p.rows, shown.row(partition))
		return true
	})
	for _, p := range places {
		if !s.back {
			slices.Reverse(p.rows)
		}
	}
	return err
}

// page returns the next records, merged by timestamp as far as offset order allows. Each partition
// is read without gaps, so that the next page continues where this one ends.
func (s *scan) page(ctx context.Context, limit int) (rows []row, err error) {
	if err := s.locate(ctx, s.cursors); err != nil {
		return nil, err
	}
	for len(rows) < limit {
		var empty []*cursor
		var next *cursor
		for _, p := range s.cursors {
			switch {
			case len(p.rows) == 0 && p.left():
				empty = append(empty, p)
			case len(p.rows) == 0:
			case next == nil || s.before(&p.rows[len(p.rows)-1], &next.rows[len(next.rows)-1]):
				next = p
			}
		}
		if len(empty) > 0 {
			if err := s.advance(ctx, empty); err != nil {
				return rows, err
			}
			continue
		}
		if next == nil {
			return rows, nil
		}
		rows = append(rows, next.rows[len(next.rows)-1])
		next.rows = next.rows[:len(next.rows)-1]
	}
	return rows, nil
}

func (s *scan) before(a, b *row) bool {
	if s.back {
		return a.Time.After(b.Time)
	}
	return a.Time.Before(b.Time)
}

// rest returns the position of the next page for parseCursors, or "" if there is none.
func (s *scan) rest() string {
	var b strings.Builder
	more := false
	for _, p := range s.cursors {
		at := p.low
		if s.back {
			at = p.high
		}
		if n := len(p.rows); n > 0 {
			at = p.rows[n-1].Offset
			if s.back {
				at++
			}
		}
		more = more || len(p.rows) > 0 || p.left()
		if b.Len() > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.Itoa(int(p.partition.Number)) + ":" + strconv.FormatInt(at, 10))
	}
	if !more {
		return ""
	}
	return b.String()
}

// parseCursors parses partition:offset,partition:offset. It returns nil for "".
func parseCursors(s string) (map[int32]int64, error) {
	if s == "" {
		return nil, nil
	}
	out := make(map[int32]int64)
	for one := range strings.SplitSeq(s, ",") {
		number, offset, _ := strings.Cut(one, ":")
		n, err := strconv.ParseInt(number, 10, 32)
		at, err2 := strconv.ParseInt(offset, 10, 64)
		if err != nil || err2 != nil || n < 0 || at < 0 || len(out) == partitionsMax {
			return nil, badRequest("%q is not a valid position to continue from. Search again.", s)
		}
		out[int32(n)] = at
	}
	return out, nil
}

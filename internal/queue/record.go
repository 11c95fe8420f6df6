package queue

import (
	"bytes"
	"errors"
	"math"
	"strconv"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
)

const (
	// NotBeforeHeader delays a record until a time, in decimal Unix milliseconds. A malformed value makes
	// the record dead. Without Config.DeadLetters it is ignored, because the record would be dropped, and
	// a number that is too large means never.
	NotBeforeHeader = "leat-not-before"
	// OnlyGroupHeader names the only share group that receives a record, as topic/group. Redrives up to 0.6.0
	// appended such records. It is ignored in other topics, because consumers copy headers to the records that they produce.
	OnlyGroupHeader = "leat-only-group"
	// DeadCopyHeader marks a dead letter that includes its record, which may be entirely null. It follows the
	// record's own headers.
	DeadCopyHeader = "leat-dead-letter-copy"
)

// dueMalformed is the due time of a record whose NotBeforeHeader is malformed.
const dueMalformed = math.MinInt64

// Record is a record of the partition.
type Record struct {
	recordbatch.Record
	LeaderEpoch base.LeaderEpoch
}

// Size returns the size of the record's key, value and headers.
func (r *Record) Size() int { return len(r.Key) + len(r.Value) + len(r.RawHeaders) }

// MoveTo copies the record's bytes to the end of buf, which should have room for Size, and returns the
// extended buffer.
func (r *Record) MoveTo(buf []byte) []byte {
	for _, b := range []*[]byte{&r.Key, &r.Value, &r.RawHeaders} {
		if n := len(buf); len(*b) > 0 {
			buf = append(buf, *b...)
			*b = buf[n:len(buf):len(buf)]
		} else if *b != nil {
			*b = []byte{} // an empty slice also keeps its array alive
		}
	}
	return buf
}

// hasHeaders reports whether the record has all these headers.
func (r *Record) hasHeaders(headers map[string]string) bool {
	for name, want := range headers {
		found := false
		for key, value := range r.AllHeaders() {
			found = found || string(key) == name && string(value) == want
		}
		if !found {
			return false
		}
	}
	return true
}

// routing returns when a record is due, and whether it is for the group. Of repeated headers, the
// last counts.
func (r *Record) routing(c *Config) (due int64, wanted bool) {
	if c.Streams && streamkey.IsBookkeeping(&r.Record) {
		return 0, false
	}
	wanted = true
	for key, value := range r.AllHeaders() {
		switch string(key) {
		case NotBeforeHeader:
			due = dueMalformed
			if ms, err := strconv.ParseInt(string(value), 10, 64); err == nil {
				due = max(ms, dueMalformed+1)
			} else if errors.Is(err, strconv.ErrRange) && ms > 0 && !c.DeadLetters {
				due = Never
			}
		case DeadCopyHeader:
			if due == dueMalformed {
				due = 0 // a queue that reads dead letters must get this one too
			}
		case OnlyGroupHeader:
			if topic, group, ok := bytes.Cut(value, []byte("/")); ok && string(topic) == c.Topic {
				wanted = string(group) == c.Group
			}
		}
	}
	return due, wanted
}

func (r *Record) encode() []byte {
	b := append(make([]byte, 0, r.Size()+32), version)
	b = appendBytes(appendBytes(appendNumbers(b, r.Timestamp, int64(r.LeaderEpoch)), r.Key), r.Value)
	return appendBytes(appendNumbers(b, int64(r.NumHeaders)), r.RawHeaders)
}

// decodeRecord returns a record that aliases value.
func decodeRecord(offset base.Offset, value []byte) (r Record, err error) {
	d := newDecoder(value)
	r.Offset, r.Timestamp, r.LeaderEpoch = offset, d.Varint(), base.LeaderEpoch(d.Varint())
	r.Key, r.Value = d.bytes(), d.bytes()
	headers := d.number()
	r.RawHeaders = d.bytes()
	if headers > int64(min(len(r.RawHeaders)/2, math.MaxInt32)) {
		d.Fail("invalid field")
	}
	r.NumHeaders = int(headers)
	return r, d.end("copy of a record")
}

// DecodeCopy returns the record that is stored under one of CopyKeys. It aliases value.
func DecodeCopy(key, value []byte) (Record, error) { return decodeRecord(offsetIn(key), value) }

func copyKey(offset base.Offset) []byte { return makeKey(kindCopy, int64(offset)) }

// copyRecord stores the copy of an item's record.
func (q *Queue) copyRecord(it *item, r *Record) {
	q.set(copyKey(it.offset), r.encode())
	it.flags |= flagCopied
	q.copiesFrom = min(q.copiesFrom, it.offset)
}

// firstCopy returns the offset of the first stored copy, or Never. The step must not have added one.
func (q *Queue) firstCopy() base.Offset {
	from := copyKey(q.copiesFrom) // spares the scan the tombstones of finished records
	q.copiesFrom = Never
	q.scan(from, func(key, _ []byte) bool {
		q.copiesFrom = base.Offset(q.keyNumber(key))
		return false
	})
	return q.copiesFrom
}

// ensureCopy copies an item's record from the log, unless it has a copy. It returns false if
// retention or compaction has removed the record.
func (q *Queue) ensureCopy(it *item) bool {
	if it.flags&flagCopied != 0 {
		return true
	}
	r, found, _ := q.readRecord(it.offset)
	if found {
		q.copyRecord(it, &r)
	}
	return found
}

// copyOf returns the record in a copy.
func (q *Queue) copyOf(offset base.Offset) Record {
	r, err := decodeRecord(offset, q.get(copyKey(offset)))
	q.fail(err)
	return r
}

// recordOf returns an item's record from its copy or, as readRecord does, from the log.
func (q *Queue) recordOf(it *item) (r Record, readable bool) {
	if it.flags&flagCopied != 0 {
		return q.copyOf(it.offset), true
	}
	r, _, readable = q.readRecord(it.offset)
	return r, readable
}

// readRecord returns a record of the log, or only its offset if it is not found. readable is false if the Log has made
// no progress.
func (q *Queue) readRecord(offset base.Offset) (r Record, found, readable bool) {
	r.Offset = offset
	if start, _ := q.log.Bounds(); offset < start {
		return r, false, true
	}
	next, err := q.log.Read(offset, func(at *Record) bool {
		found = at.Offset == offset
		if found {
			r = *at
		}
		return false
	})
	q.fail(err)
	return r, found, found || next > offset
}

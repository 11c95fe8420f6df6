package watch

import (
	"bytes"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Record is a committed record of a table. A nil Value deletes the row.
type Record struct {
	storetype.Row
	Partition   int32
	LeaderEpoch base.LeaderEpoch
	// Transactional is set if the record has taken effect only with a later marker.
	Transactional bool
}

// Clone returns a copy that shares no bytes with r.
func (r *Record) Clone() Record {
	c := *r
	c.Key, c.Value, c.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i := range c.Headers {
		c.Headers[i].Value = bytes.Clone(c.Headers[i].Value)
	}
	return c
}

// Cursor is how far a partition has been read.
type Cursor struct {
	Next base.Offset
	// Seen is one more than the offset of a record below Next, in any key range, or 0. Sum is that record's
	// recordbatch.Checksum.
	Seen base.Offset
	Sum  uint32
}

// advance moves c forward to another cursor.
func (c *Cursor) advance(to Cursor) {
	c.Next = max(c.Next, to.Next)
	if to.Seen > c.Seen {
		c.Seen, c.Sum = to.Seen, to.Sum
	}
}

// The memory of an entry and of a header, without their bytes, and of an entry's place in a queue.
const (
	entryBytes  = 128
	headerBytes = 40
	slotBytes   = 16
)

// entry is a queued record, which all of its queues share.
type entry struct {
	Record
	bytes  int
	queues int
}

func newEntry(r *Record) *entry {
	e := &entry{Record: r.Clone(), bytes: entryBytes + len(r.Key) + len(r.Value)}
	for _, h := range r.Headers {
		e.bytes += headerBytes + len(h.Key) + len(h.Value)
	}
	return e
}

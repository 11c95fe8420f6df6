package storetype

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"sort"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/recordbatch"
)

// UpdateConditions is an update's read set in one replicated partition. The update's batch, or its
// command without a batch, is rejected with ErrRowChanged if a row that it read has changed, if
// another open transaction has written a row that it reads or writes, or if it writes a row that
// another open update has read. An accepted update locks the rows that it read and wrote against
// other updates until its marker. With no conditions, only the locking applies.
//
// Conflicts are rejected, never waited for. Batches without UpdateConditions are blind writes: they
// are never rejected, and act as if ordered after the open updates.
type UpdateConditions struct {
	Rows []RowCondition
	// Ranges is set if the update depends on all rows of the partition. Newest is then the result
	// of RowView.Newest at the time. Narrower ranges are a Validation.
	Ranges bool
	Newest base.Offset
	// Last, if not nil, rejects the batch if the partition has committed a record since or has another
	// open transaction. It applies to any partition, and needs a batch.
	Last *LastRecord

	// Whole, if not nil, makes a multiraft.AppendCommand propose that commit, whose parts have their own
	// conditions. It excludes all other fields and the command's batch, and is not part of the encoding.
	Whole *ShardCommit
}

func (c *UpdateConditions) ReadsRows() bool { return len(c.Rows) > 0 || c.Ranges }

// KeyBytes returns the size of the keys that were read. c may be nil.
func (c *UpdateConditions) KeyBytes() (bytes int) {
	if c != nil {
		for i := range c.Rows {
			bytes += len(c.Rows[i].Key)
		}
	}
	return bytes
}

// AppendTo appends the encoded conditions to b.
func (c *UpdateConditions) AppendTo(b []byte) []byte {
	b = append(b, conditionsVersion, 0)
	flags := len(b) - 1
	if c.Ranges {
		b[flags] |= conditionsRanges
		b = binary.AppendUvarint(b, uint64(c.Newest+1))
	}
	if c.Last != nil {
		b[flags] |= conditionsLast
		b = binfmt.AppendUvarints(b, uint64(c.Last.Offset+1), uint64(c.Last.Newest+1))
	}
	b = binary.AppendUvarint(b, uint64(len(c.Rows)))
	for i := range c.Rows {
		b = binary.AppendUvarint(binfmt.AppendBytes(b, c.Rows[i].Key), uint64(c.Rows[i].Offset+1))
	}
	return b
}

// RowCondition is a row that was read. Offset is the row's offset, or -1 if the row did not exist.
type RowCondition struct {
	Key    []byte
	Offset base.Offset
}

// RangeCondition is the key ranges that a transaction has read in one partition.
type RangeCondition struct {
	// Newest is the result of RowView.Newest before the first read.
	Newest base.Offset
	// Keys is a result of MergeKeyRanges. If it is empty, the whole partition was read.
	Keys []KeyRange
}

// Contains reports whether the row of a key was read.
func (c *RangeCondition) Contains(key []byte) bool {
	i := sort.Search(len(c.Keys), func(i int) bool { return bytes.Compare(c.Keys[i].From, key) > 0 })
	return len(c.Keys) == 0 || i > 0 && c.Keys[i-1].Contains(key)
}

// LastRecord is the result of reading the offset of a partition's last committed record.
type LastRecord struct {
	// Offset is -1 if no record was ever committed.
	Offset base.Offset
	// Newest is RowView.Newest at the time. It validates Offset until the partition tracks it.
	Newest base.Offset
}

// Conditions have this encoding on the wire and on disk:
//
//	version  1 byte    1
//	flags    1 byte    bit 0: Ranges, and Newest follows; bit 1: Last follows
//	uvarint  Newest + 1                                  (flag bit 0)
//	uvarint  Last.Offset + 1, uvarint Last.Newest + 1    (flag bit 1)
//	uvarint  number of rows, and for each: key length, key, uvarint offset + 1
const (
	conditionsVersion = 1
	conditionsRanges  = 1 << 0
	conditionsLast    = 1 << 1
)

// DecodeUpdateConditions is the inverse of AppendTo. The keys alias b. An error matches
// recordbatch.ErrInvalidRecord.
func DecodeUpdateConditions(b []byte) (*UpdateConditions, error) {
	if len(b) < 3 || b[0] != conditionsVersion || b[1]&^(conditionsRanges|conditionsLast) != 0 {
		return nil, errConditions
	}
	d := binfmt.NewDecoder(b[2:])
	c := &UpdateConditions{Ranges: b[1]&conditionsRanges != 0}
	if c.Ranges {
		c.Newest = d.Offset() - 1
	}
	if b[1]&conditionsLast != 0 {
		c.Last = &LastRecord{Offset: d.Offset() - 1, Newest: d.Offset() - 1}
		d.Require(c.Last.Offset <= c.Last.Newest)
	}
	n := d.UvarintUpTo(math.MaxInt32)
	if d.Failed() || n > uint64(d.Len()) { // each row takes at least one byte
		return nil, errConditions
	}
	if n > 0 {
		c.Rows = make([]RowCondition, n)
	}
	for i := range c.Rows {
		c.Rows[i].Key = d.Bytes()
		c.Rows[i].Offset = d.Offset() - 1
	}
	if !d.Done() {
		return nil, errConditions
	}
	return c, nil
}

var errConditions = fmt.Errorf("%w: malformed update conditions", recordbatch.ErrInvalidRecord)

package aggregatestate

import (
	"encoding/base64"

	"github.com/leatlog/leat/internal/base"
)

// Position says which records of the source the rows of a version include.
type Position struct {
	Source   string `json:"source"`
	SourceID string `json:"source_id"`
	TableID  string `json:"table_id"`
	// ZeroRow is a checksum of the zero row as JSON, and RowType one of the row's whole type. Release 0.7.0 stores only the first.
	ZeroRow uint32 `json:"row_type,omitempty"`
	RowType uint32 `json:"type,omitempty"`
	// Partitions is indexed by the number of a source partition. Nothing has been read from those that it lacks.
	Partitions []Progress `json:"partitions,omitempty"`
	// Paged is set if Partitions are stored in pages.
	Paged bool    `json:"-"`
	Wrote Written `json:"wrote"`
	// Expired is a confirmed time in Unix milliseconds. Rows with a deadline up to it may have been deleted.
	Expired int64 `json:"expired,omitempty"`
	// Built is set once the aggregate has caught up for the first time.
	Built bool `json:"built,omitempty"`
	// CurrentUntil is the time, in Unix milliseconds, after which rows with a lag are overdue. The writer renews it whenever it has
	// caught up. Release 0.7.0 stores none.
	CurrentUntil int64 `json:"current_until,omitempty"`
	// Skipped counts the undecodable records and the deleted offsets that the program has chosen to leave out.
	Skipped int64 `json:"skipped,omitempty"`
	// Late counts the records that were left out of a row because it had expired.
	Late    int64   `json:"late,omitempty"`
	Failure Failure `json:"failure,omitzero"`
}

// Progress is the position in one partition. It describes the last record, so that a partial restore can be recognized.
type Progress struct {
	Next base.Offset `json:"next"`
	// Read is one more than the offset of the last record, or 0. Sum is that record's checksum.
	Read base.Offset `json:"read,omitempty"`
	Sum  uint32      `json:"sum,omitempty"`
}

// Written describes the last commit that has changed rows. Its rows are the only ones at or above the offset From of the
// table, and the last of them expires at Until, in Unix milliseconds.
type Written struct {
	From  base.Offset `json:"from"`
	Rows  int         `json:"rows"`
	Until int64       `json:"until"`
}

// Failure is why the last writer has stopped. It is zero if there is none, and Offset is -1 if no record is the cause.
type Failure struct {
	Text      string      `json:"text"`
	Partition int32       `json:"partition"`
	Offset    base.Offset `json:"offset"`
	// DiskFull is set if the writer is still running, and continues once there is space.
	DiskFull bool `json:"disk_full,omitempty"`
}

// ID returns a topic's id as a position stores it.
func ID(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }

// Next returns the first offset of a partition that the rows do not include.
func (p *Position) Next(partition int) base.Offset {
	if partition < 0 || partition >= len(p.Partitions) {
		return 0
	}
	return p.Partitions[partition].Next
}

// Lag returns the number of offsets from p to the ends of the partitions, and their share of all offsets.
func (p *Position) Lag(ends []base.Offset) (offsets int64, share float64) {
	var all int64
	for i, end := range ends {
		offsets, all = offsets+int64(max(0, end-p.Next(i))), all+int64(end)
	}
	return offsets, float64(offsets) / float64(max(1, all))
}

// Covers reports whether the rows include all records below the ends of the partitions.
func (p *Position) Covers(ends []base.Offset) bool {
	lag, _ := p.Lag(ends)
	return lag == 0
}

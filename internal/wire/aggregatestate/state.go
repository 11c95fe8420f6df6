// Package aggregatestate defines the names of an aggregate's topics and groups, and the stored form of its position.
//
// Version 1 of the aggregate NAME has its rows in the table NAME.v1, and the group NAME.v1 elects its writer. The table
// NAME.positions has one row for each version: the key is the version in decimal, and the value is a [Position] as JSON.
// A later release may add fields, and must not change the meaning of these.
package aggregatestate

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/base"
)

// PositionsSuffix follows an aggregate's name in that of the table of its positions.
const PositionsSuffix = ".positions"

// RuleReadOnly explains why a write to one of an aggregate's tables is rejected.
const RuleReadOnly = "the table belongs to an aggregate, and only the aggregate writes to it; produce to its source instead"

// Table returns the name of a version's table and group.
func Table(name string, version int) string { return name + ".v" + strconv.Itoa(version) }

// nameOf is the inverse of Table. It returns "" for any other name.
func nameOf(table string) string {
	name, ok := strings.CutSuffix(strings.TrimRight(table, "0123456789"), ".v")
	if !ok || strings.HasSuffix(table, ".v") {
		return ""
	}
	return name
}

// Names returns the sorted names of the aggregates whose tables seem to be among the topics.
func Names(topics []string) (names []string) {
	versioned := make(map[string]bool)
	for _, topic := range topics {
		versioned[nameOf(topic)] = true
	}
	for _, topic := range topics {
		if name, ok := strings.CutSuffix(topic, PositionsSuffix); ok && name != "" && versioned[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// MayOwn reports whether an aggregate could have a table of that name.
func MayOwn(topic string) bool {
	return nameOf(topic) != "" || strings.HasSuffix(topic, PositionsSuffix)
}

// IsElection reports whether a subscription to topics only elects the writer of an aggregate. Such a member reads nothing,
// and so has no lag.
func IsElection(group string, topics ...string) bool {
	return len(topics) == 1 && topics[0] == nameOf(group)+PositionsSuffix
}

// Position says which records of the source the rows of a version include.
type Position struct {
	Source   string `json:"source"`
	SourceID string `json:"source_id"`
	TableID  string `json:"table_id"`
	// RowType is a checksum of the zero row, which changes with the names of its fields.
	RowType uint32 `json:"row_type,omitempty"`
	// Partitions is indexed by the number of a source partition. Nothing has been read from those that it lacks.
	Partitions []Progress `json:"partitions,omitempty"`
	Wrote      Written    `json:"wrote"`
	// Expired is a confirmed time in Unix milliseconds. Rows with a deadline up to it may have been deleted.
	Expired int64 `json:"expired,omitempty"`
	// Built is set once the aggregate has caught up for the first time.
	Built bool `json:"built,omitempty"`
	// Skipped counts the undecodable records and the deleted offsets that the program has chosen to leave out.
	Skipped int64   `json:"skipped,omitempty"`
	Failure Failure `json:"failure,omitzero"`
}

// Progress is the position in one partition. It describes the last record, so that a partial restore or changed functions
// can be recognized.
type Progress struct {
	Next base.Offset `json:"next"`
	// Read is one more than the offset of the last record, or 0. Sum is that record's checksum, and Folded that of the rows that
	// it alone would give, or 0 if they are unknown.
	Read   base.Offset `json:"read,omitempty"`
	Sum    uint32      `json:"sum,omitempty"`
	Folded uint32      `json:"folded,omitempty"`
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
}

// ID returns a topic's id as a position stores it.
func ID(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }

// Key returns the key of a version's position.
func Key(version int) []byte { return strconv.AppendInt(nil, int64(version), 10) }

// Encode returns the value of p's row.
func (p *Position) Encode() []byte {
	b, _ := json.Marshal(p) // numbers and strings always encode
	return b
}

// Decode parses a row of the table of positions.
func Decode(key, value []byte) (version int, p Position, _ error) {
	version, err := strconv.Atoi(string(key))
	if err != nil || version < 1 || json.Unmarshal(value, &p) != nil || p.TableID == "" {
		return 0, Position{}, fmt.Errorf("row %s is not the position of an aggregate", base.QuoteShort(string(key)))
	}
	return version, p, nil
}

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

// Status has the fields of leat.AggregateInfo, which documents them.
type Status struct {
	Name      string  `json:"aggregate"`
	Version   int     `json:"version"`
	Source    string  `json:"source"`
	Processes int     `json:"processes"`
	Lag       int64   `json:"lag"`
	Progress  float64 `json:"progress"`
	Skipped   int64   `json:"skipped"`
	Failure   string  `json:"failure"`
}

// Status describes a version, given the ends of its source, which are nil if they are unknown. Processes is unknown.
func (p *Position) Status(name string, version int, ends []base.Offset) Status {
	s := Status{Name: name, Version: version, Source: p.Source, Processes: -1, Lag: -1, Progress: -1, Skipped: p.Skipped, Failure: p.Failure.Text}
	if ends != nil {
		lag, share := p.Lag(ends)
		s.Lag, s.Progress = lag, 1-share
	}
	if p.Built {
		s.Progress = 1
	}
	return s
}

// Table returns the name of the version's table and group.
func (s Status) Table() string { return Table(s.Name, s.Version) }

// State returns a summary for operators.
func (s Status) State() string {
	switch {
	case s.Failure != "":
		return "failed"
	case s.Processes == 0:
		return "not running"
	case s.Processes < 0 || s.Lag < 0:
		return "unknown"
	case s.Progress < 1:
		return fmt.Sprintf("building, %d %%", int(100*s.Progress))
	}
	return "running"
}

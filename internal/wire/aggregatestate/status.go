package aggregatestate

import (
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Status has the fields of leat.AggregateInfo, which documents them.
type Status struct {
	Name            string      `json:"aggregate"`
	Version         int         `json:"version"`
	Source          string      `json:"source"`
	Processes       int         `json:"processes"`
	Lag             int64       `json:"lag"`
	Progress        float64     `json:"progress"`
	Overdue         bool        `json:"overdue"`
	Skipped         int64       `json:"skipped"`
	Late            int64       `json:"late"`
	Failure         string      `json:"failure"`
	FailedPartition int32       `json:"failed_partition"`
	FailedOffset    base.Offset `json:"failed_offset"`
}

// Status describes a version, given the ends of its source, which are nil if they are unknown. Processes is unknown.
func (p *Position) Status(name string, version int, ends []base.Offset, now time.Time) Status {
	s := Status{Name: name, Version: version, Source: p.Source, Processes: -1, Lag: -1, Progress: -1, Skipped: p.Skipped, Late: p.Late,
		Failure: p.Failure.Text, FailedPartition: -1, FailedOffset: -1}
	if s.Failure != "" && p.Failure.Offset >= 0 {
		s.FailedPartition, s.FailedOffset = p.Failure.Partition, p.Failure.Offset
	}
	if ends != nil {
		lag, share := p.Lag(ends)
		s.Overdue = p.Built && p.CurrentUntil != 0 && now.UnixMilli() > p.CurrentUntil
		s.SetLag(lag)
		s.Progress = min(1-share, unbuiltProgressMax)
	}
	if p.Built {
		s.Progress = 1
	}
	return s
}

// SetLag replaces the number of offsets with that of the records.
func (s *Status) SetLag(lag int64) {
	s.Lag = lag
	s.Overdue = s.Overdue && lag > 0
}

// unbuiltProgressMax keeps a build that has not committed its end from looking complete.
const unbuiltProgressMax = 0.999

// SetSourceDeleted records that the source does not exist, or is a later topic with the same name. No process may be left
// that could have stored this failure.
func (s *Status) SetSourceDeleted() {
	s.Failure = fmt.Sprintf("its source %q has been deleted; to count a new topic with that name, raise Version", s.Source)
	s.FailedPartition, s.FailedOffset = -1, -1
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
	case s.Overdue:
		return "catching up"
	}
	return "running"
}

// Notice says why the rows must not be taken for the current totals. It returns "" if they may. A running aggregate that keeps
// up is current despite a lag, and so is one that nobody runs if its source has no new records.
func (s Status) Notice() string {
	aggregate := "aggregate " + s.Table()
	switch {
	case s.Failure != "":
		return aggregate + " has stopped: " + s.Failure
	case s.Lag < 0, s.Lag > 0 && s.Processes < 0:
		return "it is unknown whether " + aggregate + " is up to date"
	case s.Lag > 0 && s.Processes == 0:
		return fmt.Sprintf("%s has a lag of %d, and no process has it open", aggregate, s.Lag)
	case s.Progress < 1:
		return fmt.Sprintf("%s is being built, and has read %d %% of its source", aggregate, int(100*s.Progress))
	case s.Overdue:
		return fmt.Sprintf("%s is catching up, and has a lag of %d", aggregate, s.Lag)
	}
	return ""
}

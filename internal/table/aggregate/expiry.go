package aggregate

import (
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base/clockguard"
	rowexpiry "github.com/leatlog/leat/internal/table/expiry"
)

// expiry decides which rows still count records. A row must count them for as long as a corrected clock could bring it back,
// and must never start again from zero after it was deleted. Deadlines are in Unix milliseconds.
type expiry struct {
	clock   clockguard.Reading
	horizon int64 // aggregatestate.Position.Expired
	used    bool  // a row has a deadline
}

// hasPassed reports whether the Log may delete a row. The clock may have jumped over a later deadline.
func (x *expiry) hasPassed(deadline int64) bool {
	x.used = x.used || deadline != rowexpiry.Never
	return deadline <= x.clock.Wall && !x.clock.Skipped(deadline)
}

// stillCounts reports whether a row that has been looked up takes records.
//
// A missing row may have expired before the clock went back. If that was by more than a small correction, either time may be
// the wrong one. To count the record could revive the row with a part of its total, and to drop it could lose a new row.
func (x *expiry) stillCounts(deadline int64, stored bool) (bool, error) {
	switch {
	case x.hasPassed(deadline):
		return false, nil
	case stored || deadline > x.horizon:
		return true, nil
	case deadline <= x.clock.Wall+clockguard.Tolerance.Milliseconds():
		return false, nil
	}
	return false, fmt.Errorf("the clock has gone back from %s, and a row that a record changes may have expired by then: correct the clock, or raise Version",
		time.UnixMilli(x.horizon).UTC().Format(time.RFC3339))
}

// timestamp returns the timestamp for a row's record, or zero for the current time. If the clock has jumped over the deadline,
// only a row from before the jump is kept until the jump is confirmed.
func (x *expiry) timestamp(deadline int64) time.Time {
	if x.clock.Skipped(deadline) {
		return time.UnixMilli(max(1, x.clock.Confirmed))
	}
	return time.Time{}
}

func (x *expiry) nextHorizon() int64 {
	if !x.used {
		return x.horizon
	}
	return max(x.horizon, x.clock.Confirmed)
}

package table

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// Each control compiles leat without one rule, and runs the test of that rule.
func TestEachRuleIsNeeded(t *testing.T) {
	testenv.SoakOnly(t, "it compiles leat once for each rule")
	for _, c := range []struct{ test, file, rule, without string }{
		{"TestQueryWaitsForAnOpenTransaction", "table/index/follower.go", "defer stalled.Stop()\n", "defer stalled.Stop()\nif first, open := log.Unstable(); open && at.next <= first { end := through + 1; defer func() { at.next = end }(); through = first - 1 }\n"},
		{"TestIndexIsAheadOfTheSnapshot", "table/index/state.go", "if replaced.end <= newest[n] {", "if true {"},
		{"TestRecordIsOlderThanTheSnapshotButItsMarkerIsNot", "table/index/follower.go", "if in.Transactional {", "if false {"},
		{"TestMarkerIsBeyondTheFetchOfADialedLog", "table/index/follower.go", "max(fetch.HighWatermark, log.HighWatermark())", "fetch.HighWatermark"},
		{"TestSnapshotIsOlderThanTheHistory", "table/index/state.go", "p.completeFrom = max(p.completeFrom, p.history[least-1].end)", ""},
		{"TestRowOfTheSnapshotIsCompactedUnread", "table/index/follower.go", "at.completeFrom = max(at.completeFrom, last)", ""},
		{"TestQuerySeesItsTransactionsWrites", "table/index/tx.go", "w.entries.put(entry)", "_ = entry"},
		{"TestCheckThenInsertKeepsValuesUnique", "tx/txbuf/reads.go", "newest = append(newest, u.reads.ranges[p])", "newest = append(newest, u.reads.ranges[p]); delete(u.reads.ranges, p)"},
		{"TestViewSeesNoPhantom", "tx/txbuf/reads.go", "(engine.ValidatedRows); ok {", "(engine.ValidatedRows); ok && false {"},
		{"TestPageWithoutAReplicaFindsMovingRows", "table/index/query.go", "(entry == proposal || moved)", "(entry == proposal || moved && false)"},
	} {
		t.Run(c.test, func(t *testing.T) { testenv.RequireFailsWithout(t, c.test, "../../../"+c.file, c.rule, c.without) })
	}
}

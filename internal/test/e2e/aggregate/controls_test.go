package aggregate

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// Each control compiles leat without one rule, and runs the test of that rule.
func TestEachRuleIsNeeded(t *testing.T) {
	testenv.SoakOnly(t, "it compiles leat once for each rule")
	const model = "TestAggregateMatchesAPlainFold"
	for _, c := range []struct{ name, test, file, rule, without string }{
		{"fence", model, "session.go", "tx.ExpectRow(s.positions, key, at); err != nil", "tx.ExpectRow(s.positions, key, at); err != nil && value == nil"},
		{"read committed", model, "writer.go", "o.RejectGaps = ", "o.Uncommitted = true; o.RejectGaps = "},
		{"Sync waits", model, "aggregate.go", "current && s.latest.Covers(ends)", "current && s.latest.Built"},
		{"markers", "TestSyncEndsWhenOnlyMarkersArrive", "writer.go", "if !sameProgress(&next, &w.position.Position) {\n\t\tif err := s.commit", "if len(s.last) > 0 {\n\t\tif err := s.commit"},
		{"table id", "TestDeletedTableIsRebuilt", "session.go", "if p.TableID == id {", "if p.TableID != \"\" {"},
		{"source id", "TestRecreatedSourceIsRefused", "verify.go", "case p.SourceID != aggregatestate.ID(s.opts.Source.ID):", "case false:"},
		{"last rows", "TestPartialRestoreIsRefused", "verify.go", "if rows > p.Wrote.Rows {", "if false {"},
		{"last record", "TestPartialRestoreIsRefused", "verify.go", "case checksum(r) == at.Sum:", "default:"},
		{"gaps", "TestCompactedSourceIsRefused", "writer.go", "!w.opts.AllowMissingHistory\n", "false\n"},
		{"changed functions", "TestChangedFunctionsNeedANewVersion", "verify.go", "case *was == 0 || *was == own:", "case true:"},
		{"stops before the record", "TestFailedFoldStopsBeforeItsRecord", "writer.go", "case isOfRecord && w.bad", "case false && w.bad"},
		{"guarded clock", "TestClockThatIsAheadDropsNoRecords", "expiry.go", " && !x.clock.Skipped(deadline)", ""},
		{"timestamp before the jump", "TestClockThatIsAheadDropsNoRecords", "expiry.go", "if x.clock.Skipped(deadline) {", "if false {"},
		{"no revival", "TestClockThatGoesBackRevivesNoRow", "expiry.go", "stored || deadline > x.horizon", "true"},
		{"short use", "TestUnusedVersionIsDeletedIfItCanBeRebuilt", "session.go", "err == nil && n == 0", "err == nil && n < 0"},
		{"rebuildable", "TestUnusedVersionIsDeletedIfItCanBeRebuilt", "unused.go", "slices.Max(starts) > 0", "len(starts) == 0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.RequireFailsWithout(t, c.test, "../../../table/aggregate/"+c.file, c.rule, c.without)
		})
	}
}

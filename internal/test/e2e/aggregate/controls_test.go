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
		{"fence", model, "positions.go", "old.At); err != nil", "old.At); err != nil && next.TableID == \"\""},
		{"read committed", model, "writer.go", "o.RejectGaps = ", "o.Uncommitted = true; o.RejectGaps = "},
		{"Sync waits", model, "aggregate.go", "isReadable && s.latest.Covers(ends)", "isReadable"},
		{"markers", "TestSyncEndsWhenOnlyMarkersArrive", "step.go", "if sameProgress(&next, &s.position.Position) {", "if len(s.last) == 0 && s.position.Built {"},
		{"table id", "TestDeletedTableIsRebuilt", "session.go", "p.TableID == id {", "p.TableID != \"\" {"},
		{"source id", "TestRecreatedSourceIsRefused", "verify.go", "case v.SourceID != aggregatestate.ID(s.opts.Source.ID):", "case false:"},
		{"last rows", "TestPartialRestoreIsRefused", "verify.go", "if rows > p.Wrote.Rows {", "if false {"},
		{"last record", "TestPartialRestoreIsRefused", "verify.go", "case checksum(r) == at.Sum:", "case r != nil:"},
		{"gaps", "TestCompactedSourceIsRefused", "writer.go", "!w.opts.AllowMissingHistory\n", "false\n"},
		{"changed functions", "TestChangedFunctionsNeedANewVersion", "verify.go", "case contradicts(", "case false && contradicts("},
		{"stops before the record", "TestFailedFoldStopsBeforeItsRecord", "writer.go", "&& s.count > 1:", "&& s.count < 0:"},
		{"guarded clock", "TestClockThatIsAheadDropsNoRecords", "expiry.go", " && !x.clock.Skipped(deadline)", ""},
		{"timestamp before the jump", "TestClockThatIsAheadDropsNoRecords", "expiry.go", "if x.clock.Skipped(deadline) {", "if false {"},
		{"no revival", "TestClockThatGoesBackRevivesNoRow", "expiry.go", "stored || deadline > x.horizon", "true"},
		{"short use", "TestUnusedVersionIsDeletedIfItCanBeRebuilt", "session.go", "err != nil || n > 0", "err != nil || n >= 0"},
		{"rebuildable", "TestUnusedVersionIsDeletedIfItCanBeRebuilt", "protect.go", "info.LogStart != 0", "info.LogStart < 0"},
		{"own copy of a record", "TestRowsShareNothing", "batch.go", "isolate := canKeep(", "isolate := false && canKeep("},
		{"own keys", "TestKeysMayBeASliceThatARowKeeps", "batch.go", "keys = slices.Clone(keys)", "_ = keys"},
		{"overdue", "TestAggregateThatCatchesUpIsNotRead", "step.go", "next.CurrentUntil = s.currentUntil", "next.CurrentUntil = 0"},
		{"first record after a pause", "TestAggregateThatCatchesUpIsNotRead", "describe.go", "err != nil || !mayJustHaveWoken", "true || mayJustHaveWoken"},
		{"sample after retention", "TestSampleFollowsTheRetention", "sample.go", "x.fill(population)", ""},
		{"varying results", "TestUnchangedFunctionsAreAccepted", "checksum.go", "runsToContradict = 3, 300", "runsToContradict = 1, 1"},
		{"time zone", "TestUnchangedFunctionsAreAccepted", "checksum.go", "t.UTC().Format", "t.Format"},
		{"pages", "TestCommitCostsWhatHasChanged", "step.go", "if !next.Paged &&", "if next.Paged &&"},
		{"full disk", "TestAggregateStartsOnAFullDisk", "../../topic/maintenance/full_disk.go", "return store.ReserveForAll", "return store.ReserveForTombstones"},
		{"reads", "TestStoppedAggregateIsNotRead", "../current.go", "|| !t.hasTotals()", "|| t.hasTotals()"},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.RequireFailsWithout(t, c.test, "../../../table/aggregate/"+c.file, c.rule, c.without)
		})
	}
}

package streams

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// Each control compiles leat without one rule, and runs the test of that rule.
func TestEachRuleIsNeeded(t *testing.T) {
	testenv.SoakOnly(t, "it compiles leat once for each rule")
	const model = "TestModelStandaloneAndDialed"
	for _, c := range []struct{ name, test, file, rule, without string }{
		{"expected version", model, "table/stream/tx.go", "case expected != Any && expected != s.Version:", "case false:"},
		{"end in the read set", model, "table/stream/tx.go", "Version: t.lastAfter(max(stored, deleted))", "Version: max(stored, deleted)"},
		{"no version is reused", model, "table/stream/tx.go", "t.lastAfter(max(stored, deleted))", "t.lastAfter(stored)"},
		{"escaped keys", model, "table/streamkey/format.go", "s.prefix = keyshape.AppendString(nil, key)", `s.prefix = append(key[:len(key):len(key)], 0, 1)`},
		{"route", model, "table/streamkey/format.go", "recordbatch.HashKey(s.name)", "recordbatch.HashKey(s.prefix)"},
		{"marker hides events", model, "table/stream/read.go", "if p.deleted.version > r.at {", "if false {"},
		{"announcement", model, "table/stream/delete.go", "if p.isDone {", "if false {"},
		{"one record for a deletion", model, "topic/consume/fetch.go", "if hasStreams && ", "if !hasStreams && false && "},
		{"follower gets deletions", "TestFollowGetsEachEventAndOneDeletion", "table/stream/follow.go", "return err != nil", "return err != nil || true"},
		{"no append during a deletion", "TestInterruptedDeletionHidesTheStreamUntilItIsRepeated", "table/stream/tx.go", "len(values) > 0 && t.isDeleting(s)", "false"},
		{"deletion resumes", "TestInterruptedDeletionHidesTheStreamUntilItIsRepeated", "table/stream/delete.go", "case first <= s.Deleted:", "case false:"},
		{"deletion between pages", "TestReadBesideADeletionIsWholeOrReportsIt", "engine/remoterows/view.go", "rows < pageRowsFirst && bytes < pageBytesMin", "rows < 4096"},
		{"read ends", "TestReadEndsAlthoughTheLoopAppends", "table/stream/read.go", "if row.Offset > *newest {", "if row.Offset < 0 {"},
		{"beyond the end", "TestReadBeyondTheEndFails", "table/stream/read.go", "isReached: after == 0", "isReached: true"},
		{"writes of the program", "TestNoOtherWriteChangesAnEvent", "topic/produce/topic.go", "if s.Streams {", "if false {"},
		{"writes of Kafka clients", "TestNoOtherWriteChangesAnEvent", "kafka/produce.go", "if rules.Streams != nil && ", "if false && "},
		{"DeleteRecords", "TestNoOtherWriteChangesAnEvent", "topic/maintenance/delete_records.go", "if p.Topic.HasStreams() {", "if false {"},
		{"settings", "TestNoSettingExposesEvents", "topic/catalog/streams.go", "case !old.HasStreams():", "case true:"},
		{"copies", "TestMirrorReplacesNoEventOfItsTarget", "table/streamcopy/streamcopy.go", "case !exists && version > deleted:", "case version > deleted:"},
		{"copies at a deletion", "TestMirrorStopsAtADeletionOfItsTarget", "table/streamcopy/streamcopy.go", "case !exists && version > deleted:", "case !exists:"},
		{"repeated events", "TestReadersOfAMirrorsTargetGetNoRepeats", "kafka/produce.go", "if recode || len(repeats) > 0 {", "if recode {"},
		{"repeated deletions", "TestReadersOfAMirrorsTargetGetNoRepeats", "table/streamcopy/streamcopy.go", "if !hasContinued {", "if !hasContinued || true {"},
		{"reused events", "TestMirrorStopsAtAReusedVersionOfADeletedEvent", "table/streamcopy/streamcopy.go", "= precedes(r, marker)", "= marker.Key != nil"},
		{"reused deletions", "TestMirrorStopsAtAReusedVersionOfADeletion", "table/streamcopy/streamcopy.go", "= precedes(r, next)", "= next.Key != nil"},
		{"redrive of a deletion", "TestRedriveDiscardsNoDeletion", "queue/deadletter/mover.go", "if isEvent {", "if true {"},
		{"redrive of an event", "TestRedriveDiscardsTheLetterOfADeletedEvent", "table/stream/partition.go", "< state.Deleted, nil", "< -state.Deleted, nil"},
		{"repeated markers", "TestMirrorLowersNoVersionOfItsTarget", "table/streamcopy/streamcopy.go", "return version <= deleted, err", "return version == deleted, err"},
		{"erasure completes deletions", "TestEraseCompletesAnInterruptedDeletion", "table/stream/partition.go", "if j.version >= j.deleted {", "if j.version > 0 {"},
		{"erasure cancels jobs", "TestEraseCancelsOnlyTheJobsOfDeletedEvents", "topic/erasure/stream_events.go", "if version < deleted {", "if version < 0 {"},
		{"later jobs stay", "TestEraseCancelsOnlyTheJobsOfDeletedEvents", "queue/selection.go", "return s.BeforeVersion == 0 ||", "return s.BeforeVersion >= 0 ||"},
		{"dead letters", "TestDeadLetterHasNoCopyOfAnEvent", "queue/deadletter/mover.go", "isEvent := t.HasStreams() &&", "isEvent := false &&"},
		{"tombstones of groups", "TestEraseReportsNoTombstonesOfGroups", "topic/erasure/run.go", " && p.Topic.Name != engine.OffsetsTopic", ""},
		{"wait for space", "TestDeleteWorksOnAFullDisk", "table/stream/delete.go", "&& pausesLeft > 0:", "&& pausesLeft < 0:"},
		{"order by stream", "TestQueueOrdersByStream", "queue/action.go", "if q.config.Streams {", "if false {"},
		{"full disk", "TestDeleteWorksOnAFullDisk", "store/space.go", "len(r.Value) == 0 && streamkey", "false && streamkey"},
		{"tombstones for aggregates", "TestTombstoneWaitsForAClosedAggregate", "topic/maintenance/tombstones.go", ":= p.Topic.HasStreams()", ":= false"},
		{"tombstones for groups", "TestEraseKeepsTheTombstonesThatAReaderNeeds", "topic/erasure/stream_keys.go", "p.Partition, p.passed)", "p.Partition, p.end)"},
		{"backup", "TestNextBackupLacksAnErasedStream", "backup/job.go", "now.recopy || j.missedTombstone", "now.recopy && j.missedTombstone"},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.RequireFailsWithout(t, c.test, "../../../"+c.file, c.rule, c.without)
		})
	}
}

package console_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestBrowserQuestions(t *testing.T) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	scratch := t.TempDir()
	log := leattest.New(t, leattest.WithoutLeakCheck())
	makeTopic(t, log, "t", 1)
	fixture.OpenAggregates(t, log)
	delayJobs(t, log)
	_, err := log.CreateTopic(t.Context(), "accounts", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	storeAged(t, log, "accounts", 1, 0)
	base := visit(t, "/", newConsole(t, log)).base
	b := startBrowser(t)
	look := func(name, want string) { b.look(filepath.Join(scratch, name+".png"), want) }
	agree := func() { b.follow("#question button") }

	b.open(base + "topic?name=t")
	b.fillIn("[name=confirm]", "confirm", "t")
	recreate(t, log, 5)
	agree()
	look("replaced", askedAboutAnother)
	store(t, log, "t", 0, "more")
	agree()
	look("grown", "Delete the topic and 6 records")
	store(t, log, "t", 0, "more")
	b.eval(`document.querySelector("[name=growing]").click()`)
	agree()
	require.Contains(t, b.text(".done"), "was deleted")

	b.open(base + "topic?name=calls")
	b.fillIn("select[name=setting]", "setting", "retention.bytes", "value", "1")
	look("size", "can no longer be rebuilt in full: usage")
	b.open(base + "topic?name=calls")
	b.fillIn("[name=confirm]", "confirm", "calls")
	look("source", "cannot be rebuilt afterwards: usage")

	b.open(base + "queue?name=q")
	b.follow("#pause button")
	b.open(base + "jobs?name=q&state=scheduled")
	look("paused", "The queue is paused")
	b.fillIn("[name=selected]", "action", "cancel-selected", "confirm", "q")
	look("selection", "Cancel 5 jobs")
	agree()
	require.Contains(t, b.text(".done"), "Canceled 5 jobs")

	for _, name := range []string{"daily", "weekly"} {
		require.NoError(t, log.SetSchedule(t.Context(), leat.Schedule{Name: name, Topic: "mails", Every: 1000 * day}))
	}
	b.open(base + "schedules")
	b.fillIn("[name=every]", "name", "weekly", "topic", "mails", "every", "900d")
	look("taken", "replaces the existing schedule weekly")
	b.open(base + "schedules?name=daily")
	b.fillIn("[name=every]", "name", "nightly")
	look("rename", "Rename schedule daily to nightly?")
	agree()
	schedules, err := log.Schedules(t.Context())
	require.NoError(t, err)
	require.False(t, slices.ContainsFunc(schedules, func(s leat.ScheduleInfo) bool { return s.Name == "daily" }))

	b.open(base + "records?topic=accounts")
	b.eval(`document.querySelector("[name=tombstone]").checked = true`)
	b.fillIn("[name=tombstone]", "key", "a")
	look("row", "Delete row a of table accounts?")
	agree()
	require.Contains(t, b.text(".done"), "was produced")
	require.Empty(t, b.takeErrors())
}

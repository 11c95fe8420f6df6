package console_test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// browseJobs is the part of TestBrowser about jobs and schedules.
func browseJobs(t *testing.T, b *browser, pictures string) {
	log, ctx := leattest.New(t, leattest.WithoutLeakCheck()), t.Context()
	makeTopic(t, log, "mails", 1)
	store(t, log, "mails", 0, `{"to":"ada@example.com"}`, `{"to":"grace@example.com"}`, `{"to":"barbara@example"}`, `{"to":"edsger@example.com"}`, `<img src=x onerror="window.hit=1">`)
	w, err := log.NewWorker(ctx, "mailer", []string{"mails"})
	require.NoError(t, err)
	jobs, err := w.Take(ctx, 4)
	require.NoError(t, err)
	for i, outcome := range []error{leat.RetryAfter(time.Hour, errors.New("smtp: 452 mailbox is full")), leat.Reject(errors.New("invalid address")), leat.Snooze(24 * time.Hour)} {
		require.NoError(t, w.Finish(ctx, outcome, jobs[i+1]))
	}
	require.NoError(t, log.SetSchedule(ctx, leat.Schedule{Name: "weekly digest", Cron: "0 8 * * mon", TimeZone: "Europe/Berlin", Topic: "mails", Value: []byte(`{"kind":"digest"}`)}))
	base := visit(t, "/", newConsole(t, log)).base

	for scheme, width := range map[string]int{"light": 1280, "dark": 390} {
		b.size(width, 800, scheme)
		for _, page := range []string{"", "queues", "queue?name=mailer", "jobs?name=mailer", "jobs?name=mailer&state=blocked", "jobs?name=mailer&search=k1",
			"job?name=mailer&job=mails:0:1", "job?name=mailer&job=mails:0:2&confirm=1", "schedules", "schedules?name=weekly+digest"} {
			b.open(base + page)
			require.LessOrEqual(t, b.number("document.documentElement.scrollWidth"), width, "%s is wider than the window", page)
			require.Equal(t, "", b.eval(nameless), page)
		}
	}
	browseCrowdedJobs(t, b)
	b.size(1400, 640, "light")
	b.open(base + "schedules?name=weekly+digest")
	b.screenshot(filepath.Join(pictures, "schedules.png"))
	b.open(base + "queue?name=mailer")
	b.navigating(func() { b.eval(`document.querySelector("#pause button").click()`) })
	require.Contains(t, b.text("#sums"), "paused")
	b.open(base + "jobs?name=mailer")
	require.Contains(t, b.text("#jobs"), `<img src=x onerror="window.hit=1">`)
	require.Equal(t, "undefined", b.eval("typeof window.hit"))
	b.screenshot(filepath.Join(pictures, "jobs.png"))
	b.navigating(func() { b.eval(`document.querySelector("[aria-label='Run mails:0:1 now']").click()`) })
	require.Contains(t, b.text("main"), "which was retrying, is ready to run")
	browseOneJob(t, b, base, pictures)
	require.Empty(t, b.takeErrors())
}

// browseOneJob finds a dead letter by its key, reads it, and discards it at the second attempt.
func browseOneJob(t *testing.T, b *browser, base, pictures string) {
	click := func(selector string) {
		t.Helper()
		b.navigating(func() { b.eval(`document.querySelector("` + selector + `").click()`) })
	}
	b.size(1200, 720, "light")
	b.open(base + "jobs?name=mailer")
	b.eval(`document.querySelector("[type=search]").value = "k2"`)
	click("form.search button")
	require.Equal(t, 1, b.number(`document.querySelectorAll("#jobs tbody tr").length`))
	click("#jobs a.whole")
	require.Contains(t, b.text("#status"), "dead")
	require.Equal(t, "invalid address", b.text("#error pre"))
	b.screenshot(filepath.Join(pictures, "job.png"))
	b.eval(`document.querySelector("[data-view][href*=hex]").click()`)
	b.until(`document.querySelector(".record pre.hex")`)

	click("#actions a")
	require.Contains(t, b.text("#confirm"), "Discard this dead letter?")
	click("#confirm a")
	require.Contains(t, b.text("#status"), "dead")
	click("#actions a")
	click("#confirm button")
	require.Contains(t, b.text(".done"), "was discarded")
	require.Contains(t, b.text("#searched"), "Found 0 jobs with “k2”")
}

// Long errors and values must not squeeze an id or a short key onto two lines.
func browseCrowdedJobs(t *testing.T, b *browser) {
	log, ctx, long := leattest.New(t), t.Context(), strings.Repeat("the mailbox is full ", 20)
	makeTopic(t, log, "deliveries", 1)
	require.NoError(t, log.Update(ctx, func(tx *leat.Tx) error {
		return tx.Produce(slices.Repeat([]leat.Record{{Topic: "deliveries", Key: []byte("globex"), Value: []byte(long)}}, 11)...)
	}))
	w, err := log.NewWorker(ctx, "hooks", []string{"deliveries"})
	require.NoError(t, err)
	jobs, err := w.Take(ctx, 11)
	require.NoError(t, err)
	require.NoError(t, w.Finish(ctx, leat.RetryAfter(time.Hour, errors.New(long)), jobs...))
	b.size(1280, 800, "light")
	b.open(visit(t, "/", newConsole(t, log)).base + "jobs?name=hooks")
	require.Equal(t, 22, b.number(`[...document.querySelectorAll("#jobs td:first-child, #jobs td[data-name=key]")].map(cell => {
		const text = document.createRange();
		text.selectNodeContents(document.createTreeWalker(cell, NodeFilter.SHOW_TEXT).nextNode());
		return text.getClientRects().length;
	}).reduce((a, b) => a + b)`), "the lines of 11 ids and 11 keys")
}

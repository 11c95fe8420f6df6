package console_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// TestBrowserFinding covers what a user does to find a record or a job.
func TestBrowserFinding(t *testing.T) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	for name, browse := range map[string]func(*testing.T, *browser, func(string)){
		"fields": browseFields, "typed keys": browseTypedKeys, "denied letters": browseDeniedLetters, "long jobs": browseLongJobs,
	} {
		t.Run(name, func(t *testing.T) {
			b := startBrowser(t)
			b.size(1280, 800, "light")
			// These pictures are not for the manual, so they stay out of -leat.pictures.
			dir := cmp.Or(os.Getenv("LEAT_TEST_PICTURES"), t.TempDir())
			browse(t, b, func(file string) { b.screenshot(filepath.Join(dir, file)) })
			require.Empty(t, b.takeErrors())
		})
	}
}

// submitFields fills in alternating names and values, and presses the form's main button.
func submitFields(b *browser, form string, fields ...string) {
	script := fmt.Sprintf("const form = document.querySelector(%q);", form)
	for i := 0; i < len(fields); i += 2 {
		script += fmt.Sprintf("form.elements[%q].value = %q; form.elements[%[1]q].dispatchEvent(new Event('change'));", fields[i], fields[i+1])
	}
	b.navigating(func() { b.eval(`(() => {` + script + `form.requestSubmit(form.querySelector("button")); })()`) })
}

func browseFields(t *testing.T, b *browser, picture func(string)) {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	makeTopic(t, log, "requests", 1)
	store(t, log, "requests", 0, `{"id":42,"http.status":500}`, `{"id":142,"http":{"status":500}}`, `{"id":4200,"http.status":5000}`)
	b.open(visit(t, "/", newConsole(t, log)).base + "records?topic=requests")
	for _, tt := range []struct {
		name, text string
		want       int
	}{{"id", "42", 1}, {"http.status", "500", 2}} {
		submitFields(b, "form.query", "where", "json", "name", tt.name, "text", tt.text)
		b.until(`document.querySelector("#found").innerText.includes("Search complete")`)
		require.Equal(t, tt.want, b.number(`document.querySelectorAll("#rows tr").length`), tt.name)
	}
	picture("fields.png")
}

func browseTypedKeys(t *testing.T, b *browser, picture func(string)) {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	prices, err := leat.OpenTable(t.Context(), log, "prices", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	base := visit(t, "/", newConsole(t, log)).base
	b.open(base + "records?topic=prices")
	submitFields(b, "#produce form", "key", "42", "value", "lamp")
	require.Equal(t, "42", b.text("#rows .key"))
	picture("typed-keys.png")

	b.open(base + "records?topic=prices&follow=1&from=oldest")
	require.NoError(t, prices.Put(t.Context(), -7, "desk"))
	b.until(`[...document.querySelectorAll("#rows .key")].some(cell => cell.innerText === "-7")`)
	b.open(base + "topics") // ends the stream
}

func browseDeniedLetters(t *testing.T, b *browser, picture func(string)) {
	base := visit(t, "/", withoutDeadLetters(t)).base
	b.open(base + "login")
	submitFields(b, "main form", "user", "ada", "password", "a")
	b.open(base + "jobs?name=mailer")
	require.Contains(t, b.text("#jobs"), "mails:0:1")
	require.Contains(t, b.text(".states"), "retrying")
	require.Contains(t, b.text("main"), "dead letters needs read")
	picture("denied-letters.png")
}

func browseLongJobs(t *testing.T, b *browser, picture func(string)) {
	log, ctx := leattest.New(t, leattest.WithoutLeakCheck()), t.Context()
	makeTopic(t, log, "deliveries", 1)
	var records []leat.Record
	for i := range 20 {
		records = append(records, leat.Record{Topic: "deliveries", Key: fmt.Appendf(nil, "%08x-7dec-11d0-a765-00a0c91e6bf6", i*0x7654321),
			Value: []byte(`{"body":"` + strings.Repeat("lorem ipsum ", 20) + `"}`)})
	}
	require.NoError(t, log.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(records...) }))
	w, err := log.NewWorker(ctx, "hooks", []string{"deliveries"})
	require.NoError(t, err)
	jobs, err := w.Take(ctx, len(records))
	require.NoError(t, err)
	long := errors.New("delivering the hook: " + strings.Repeat("calling the next layer: ", 30) + "connection refused (111)")
	require.NoError(t, w.Finish(ctx, leat.RetryAfter(time.Hour, long), jobs...))
	base := visit(t, "/", newConsole(t, log)).base

	b.size(390, 800, "dark")
	b.open(base + "jobs?name=hooks")
	require.LessOrEqual(t, b.number("document.documentElement.scrollWidth"), 390)
	picture("long-jobs-narrow.png")
	b.size(1280, 800, "light")
	b.open(base + "jobs?name=hooks")
	picture("long-jobs.png")
	require.GreaterOrEqual(t, b.number(`[...document.querySelectorAll("#jobs tbody tr")].filter(r => r.getBoundingClientRect().bottom <= innerHeight).length`), 9)
	require.Equal(t, "true", b.eval(`(() => {
		const cell = document.querySelector("#jobs .end");
		return String(cell.firstChild.getBoundingClientRect().right <= cell.getBoundingClientRect().right + 1);
	})()`), "the list shows the end of an error")
	b.navigating(func() { b.eval(`document.querySelector("#jobs a.whole").click()`) })
	require.Regexp(t, `^delivering the hook: .* … .*connection refused \(111\)$`, b.text("#error pre"))
	picture("long-job.png")
}

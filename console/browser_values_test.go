package console_test

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// TestBrowserValuesAndKeys covers typed values, exact and escaped searches, spaces in keys, and adjacent records.
func TestBrowserValuesAndKeys(t *testing.T) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	type usage struct {
		Calls int64
		Last  time.Time
	}
	ctx, log := t.Context(), leattest.New(t, leattest.WithoutLeakCheck())
	totals, err := leat.OpenTable(ctx, log, "totals", leat.StringCodec(), leat.TupleCodec[usage](), leat.TopicConfig{})
	require.NoError(t, err)
	withGaps(t, log)
	queueKeys(t, log, "order-12", "order-123", "two  spaces", `"AT\u0026T"`)
	base, b := visit(t, "/", newConsole(t, log)).base, startBrowser(t)
	dir := cmp.Or(os.Getenv("LEAT_TEST_PICTURES"), t.TempDir())
	look := func(file, want string) { b.look(filepath.Join(dir, file), want) }

	b.open(base + "records?topic=totals")
	submitFields(b, "#produce form", "key", "ada", "value", "13")
	look("value-rejected.png", "must have the shape (Calls int64, Last time)")
	submitFields(b, "#produce form", "value", "13, 2026-01-31")
	stored, _, err := totals.Get(ctx, "ada")
	require.NoError(t, err)
	require.EqualValues(t, 13, stored.Calls)
	b.open(base + "table?topic=totals")
	b.eval(`document.querySelector("#rows a").click()`)
	b.until(`document.querySelector("#rows .record")`)
	look("value-row.png", "13,2026-01-31T00:00:00Z")

	b.open(base + "records?topic=mails")
	require.Contains(t, b.text("#rows"), "two  spaces")
	for _, search := range [][]string{{"where", "key", "text", "AT&T"}, {"where", "exactkey", "text", "order-12"}} {
		submitFields(b, "form.query", search...)
		b.until(`document.querySelector("#stop").hidden`)
		look("exact-key.png", "1 record found")
	}
	b.open(base + "jobs?name=mailer")
	require.Contains(t, b.text("#jobs"), "two  spaces")
	submitFields(b, "form.search", "search", "order-12", "exact", "1")
	b.follow(".states a:last-child")
	b.follow(".states a:first-child")
	look("exact-job.png", "Found 1 job with “order-12” as the key")

	b.open(base + "record?topic=t&partition=0&offset=4")
	b.follow("[rel=next]")
	b.follow("[rel=next]")
	look("last-record.png", "This is the last record")
	require.Contains(t, b.text(".record pre"), "value-c")
}

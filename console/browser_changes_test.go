package console_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

// follow clicks an element, and waits for the next page.
func (b *browser) follow(selector string) {
	b.t.Helper()
	b.navigating(func() { b.eval(fmt.Sprintf(`document.querySelector(%q).click()`, selector)) })
}

// fillIn sets fields, as names and values, in the form that contains an element, and submits it.
func (b *browser) fillIn(selector string, fields ...string) {
	b.t.Helper()
	form := fmt.Sprintf(`document.querySelector(%q).closest("form")`, selector)
	for field := range slices.Chunk(fields, 2) {
		b.eval(fmt.Sprintf(`%s.elements[%q].value = %q`, form, field[0], field[1]))
	}
	b.navigating(func() { b.eval(form + ".requestSubmit()") })
}

// look requires that the page contains want, fits a phone and a desktop, and saves a picture.
func (b *browser) look(picture, want string) {
	b.t.Helper()
	require.Contains(b.t, b.text("main"), want)
	require.Equal(b.t, "", b.eval(nameless))
	b.size(390, 600, "light")
	require.LessOrEqual(b.t, b.number("document.documentElement.scrollWidth"), 390, want)
	b.size(1000, 400, "light")
	b.screenshot(picture)
}

// browseQuestions is the part of TestBrowser about previews and confirmations.
func browseQuestions(t *testing.T, b *browser, pictures, scratch string) {
	log, ctx := leattest.New(t, leattest.WithoutLeakCheck(), weekByDefault), t.Context()
	_, err := log.CreateTopic(ctx, "orders", leat.TopicConfig{Partitions: 3, Retention: leat.Forever})
	require.NoError(t, err)
	storeAged(t, log, "orders", 20, 40*day)
	store(t, log, "orders", 1, slices.Repeat([]string{"v"}, 10)...)
	require.NoError(t, log.SetGroupOffsets(ctx, "billing", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "orders"}: {Offset: 2}}))
	require.NoError(t, log.SetSchedule(ctx, leat.Schedule{Name: "digest", Every: 1000 * day, Topic: "orders"}))
	v := visit(t, "/shop/", newConsole(t, log, console.Login(leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "secret"}}))))
	v.send("login", "user", "root", "password", "secret")
	v.send("rights", "user", "ada", "operation", "read", "kind", "topic", "name", "payments", "deny", "1")
	v.send("quotas", "user", "ada", "producer_byte_rate", "1MiB")
	b.open(v.base + "topic?name=orders")
	b.fillIn("[name=password]", "user", "root", "password", "secret")

	b.follow(`[aria-label="Reset retention.ms to its default"]`)
	b.look(filepath.Join(pictures, "question.png"), "Change it and delete 20 records")
	b.follow("#question a")
	b.fillIn("select[name=setting]", "value", "30")
	b.look(filepath.Join(scratch, "30.png"), "Change it and delete 30 records")
	b.follow("#question a")
	b.fillIn("select[name=setting]", "setting", "max.message.bytes", "value", "2048")
	b.look(filepath.Join(scratch, "harmless.png"), "deletes no records")
	b.follow("#question a")
	require.Contains(t, b.text("table.settings"), "no limit")
	b.fillIn("select[name=setting]", "value", "90d")
	b.follow("#question button")
	require.Contains(t, b.text("table.settings"), "90 days")

	trim(t, log, "orders", 5)
	b.fillIn("[name=confirm]", "confirm", "orders")
	b.look(filepath.Join(scratch, "topic.png"), "Delete the topic and 25 records")
	b.open(v.base + "group?name=billing")
	b.fillIn("[name=to]", "to", "newest")
	b.look(filepath.Join(scratch, "reset.png"), "25 records will be skipped")

	for page, want := range map[string]string{"schedules": "produce no more records", "rights": "widens access", "quotas": "no longer throttle"} {
		b.open(v.base + page)
		b.follow(".does button")
		b.look(filepath.Join(scratch, page+".png"), want)
		b.follow("#question a")
		b.follow(".does button")
		b.follow("#question button")
		require.Contains(t, b.text(".done"), "was deleted")
	}
	b.open(v.base + "users")
	b.fillIn("[value=delete]", "name", "root")
	b.look(filepath.Join(scratch, "users.png"), "only superuser")
	require.Empty(t, b.takeErrors())
}

// browseRepetitions is the part of TestBrowser about double clicks, reloads and the back button.
func browseRepetitions(t *testing.T, b *browser, scratch string) {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	failJobs(t, log, "mailer", "mails")
	c := newConsole(t, log)
	// The first response is withheld until the browser gives it up for the second click.
	var first sync.Once
	base := visit(t, "/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.ServeHTTP(w, r)
		if r.Method == http.MethodPost {
			withheld := false
			first.Do(func() { withheld = true })
			if withheld {
				select {
				case <-r.Context().Done():
				case <-time.After(browserTimeout):
				}
			}
		}
	})).base
	b.open(base + "records?topic=mails")
	b.navigating(func() {
		b.eval(`{
			const button = document.querySelector("#produce button");
			button.form.elements.value.value = "once";
			button.click();
			setTimeout(() => button.click(), 300);
		}`)
	})
	b.look(filepath.Join(scratch, "twice.png"), ranOnce)
	require.Equal(t, 2, b.number(`document.querySelectorAll("#rows tr").length`))

	b.open(base + "jobs?name=mailer&state=ready")
	b.fillIn("[name=selected]", "action", "cancel-selected", "confirm", "mailer")
	b.look(filepath.Join(scratch, "cancel.png"), "Cancel all ready jobs")
	b.follow("#question button")
	require.Contains(t, b.text(".done"), "Canceled 2 jobs")
	store(t, log, "mails", 0, "later")
	b.navigating(func() { b.call("Page.reload", nil, nil) })
	require.Contains(t, b.text("#jobs"), "later")
	b.navigating(func() { b.eval("history.back()") })
	b.navigating(func() { b.call("Page.reload", nil, nil) })
	require.Contains(t, b.text("main"), "Nothing has been changed yet")
	b.open(base + "jobs?name=mailer&state=ready")
	require.Contains(t, b.text("#jobs"), "later")
	require.Empty(t, b.takeErrors())
}

// browseTransaction is the part of TestBrowser about records behind an open transaction.
func browseTransaction(t *testing.T, b *browser, scratch string) {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	makeTopic(t, log, "orders", 1)
	beginTransaction(t, log, "orders")
	store(t, log, "orders", 0, "needle")
	base := visit(t, "/", newConsole(t, log)).base
	b.open(base + "records?topic=orders&text=needle")
	b.until(`document.querySelector("#stop").hidden`)
	b.look(filepath.Join(scratch, "search.png"), "wait behind an open transaction")
	b.open(base + "records?topic=orders")
	b.look(filepath.Join(scratch, "list.png"), "wait behind an open transaction")
	b.open(base + "record?topic=orders&partition=0&offset=1")
	b.look(filepath.Join(scratch, "record.png"), "waits behind an open transaction")
	for _, logged := range b.takeErrors() {
		require.Contains(t, logged, "409") // Chromium logs the page's status
	}
}

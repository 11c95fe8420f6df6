package console_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

var picturesFlag = flag.String("leat.pictures", "", "`directory` for the browser test's screenshots; default a temporary one")

// fill populates a log with ten minutes of a shop's records.
func fill(t *testing.T, log *leat.Log) {
	t.Helper()
	seeded := rand.New(rand.NewPCG(1, 2))
	pick := func(of ...string) string { return of[seeded.IntN(len(of))] }
	p, err := log.NewProducer()
	require.NoError(t, err)
	now := time.Now()
	for _, topic := range []struct {
		name                string
		partitions, records int
	}{{"orders", 6, 6000}, {"payments", 3, 4200}, {"shipments", 3, 1900}, {"clicks", 12, 20000}, {"customers", 1, 700}} {
		makeTopic(t, log, topic.name, topic.partitions)
		for i := range topic.records {
			share := float64(i) / float64(topic.records)
			at := now.Add(-time.Duration((1 - share) * (1 - .25*share) * float64(9*time.Minute)))
			customer := pick("ada", "grace", "edsger", "barbara", "donald", "margaret", "alan", "frances")
			value, err := json.Marshal(map[string]any{"id": 10_000 + i, "customer": map[string]any{"name": customer, "city": pick("Paris", "Oslo", "Rome", "Porto")},
				"item": pick("lamp", "chair", "desk", "clock", "mirror", "rug"), "count": 1 + seeded.IntN(4), "paid": seeded.IntN(5) > 0})
			require.NoError(t, err)
			p.Produce(t.Context(), leat.Record{Topic: topic.name, Key: []byte(customer), Value: value, Timestamp: at}, func(_ leat.RecordMetadata, err error) {
				if err != nil {
					t.Error(err)
				}
			})
		}
	}
	require.NoError(t, p.Flush(t.Context()))
	require.NoError(t, p.Close())
	behind := map[string]leat.Offset{"billing orders": 8, "fraud payments": 0, "search customers": 0, "shipping orders": 260, "dashboard clicks": 0}
	for both, by := range behind {
		group, topic, _ := strings.Cut(both, " ")
		h, err := log.Topic(t.Context(), topic)
		require.NoError(t, err)
		offsets := make(map[leat.TopicPartition]leat.OffsetAndMetadata)
		for i := range h.NumPartitions() {
			part, err := h.Partition(int32(i))
			require.NoError(t, err)
			info, err := part.Info(t.Context())
			require.NoError(t, err)
			offsets[leat.TopicPartition{Topic: topic, Partition: int32(i)}] = leat.OffsetAndMetadata{Offset: max(info.HighWatermark-by, 0)}
		}
		require.NoError(t, log.SetGroupOffsets(t.Context(), group, offsets))
	}
}

// TestBrowser drives the console in headless Chromium. make check-console runs it.
func TestBrowser(t *testing.T) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	pictures := *picturesFlag
	if pictures == "" {
		pictures = t.TempDir()
	}
	log := leattest.New(t, leattest.WithoutLeakCheck())
	fill(t, log)
	member, err := log.JoinGroup(t.Context(), "billing", []string{"orders"})
	require.NoError(t, err)
	_, err = member.Poll(t.Context(), 1)
	require.NoError(t, err)
	failJobs(t, log, "mailer", "mails", "550 mailbox is full", "template \"welcome\" is missing")
	v := visit(t, "/shop/log/", newConsole(t, log))
	fillAccess(v)
	base := v.base
	b := startBrowser(t)
	b.call("Page.addScriptToEvaluateOnNewDocument", map[string]any{"source": smallPackets}, nil)
	fine := func(doing string) {
		t.Helper()
		require.Empty(t, b.takeErrors(), doing)
	}

	for _, window := range []struct {
		width, height int
		scheme        string
	}{{1280, 800, "light"}, {390, 844, "dark"}} {
		b.size(window.width, window.height, window.scheme)
		for _, page := range []string{"", "topics", "topic?name=orders", "records?topic=orders", "record?topic=customers&partition=0&offset=3", "groups", "group?name=billing", "queues", "queue?name=mailer", "cluster",
			"users?set=ada", "rights?do=read&kind=topic&name=orders", "quotas?user=shop"} {
			b.open(base + page)
			require.NotEmpty(t, b.text("h1"), page)
			require.LessOrEqual(t, b.number("document.documentElement.scrollWidth"), window.width, "%s is wider than the window", page)
			require.Equal(t, "", b.eval(nameless), "%s has something that a screen reader cannot name", page)
			fine(page)
		}
	}

	b.size(1200, 760, "light")
	b.open(base)
	require.Contains(t, b.text("#attention"), "Group shipping has no active members")
	// The page updates without a reload.
	store(t, log, "clicks", 3, strings.Split(strings.Repeat("click ", 40), " ")...)
	b.until(`document.querySelector("#summary").innerText.includes("32,846 records")`)
	b.until(`document.querySelectorAll("#charts .l1").length === 2`)
	b.screenshot(filepath.Join(pictures, "overview.png"))
	fine("the overview")

	// Produce, find and read a record.
	b.open(base + "records?topic=orders")
	b.navigating(func() {
		b.eval(`(() => {
			const form = document.querySelector("#produce form");
			form.elements.key.value = "eve";
			form.elements.value.value = "<script>window.hit = 1</script><img src=x onerror='window.hit = 2'>";
			form.elements.headers.value = "note=<b>bold</b>";
			form.requestSubmit();
		})()`)
	})
	require.Contains(t, b.text(".done"), "The record was produced to partition")
	b.navigating(func() {
		b.eval(`(() => {
			const form = document.querySelector("form.query");
			form.elements.text.value = "window.hit";
			form.requestSubmit(form.querySelector(".main"));
		})()`)
	})
	b.until(`document.querySelector("#stop").hidden`)
	require.Contains(t, b.text("#found"), "1 record found, 6,001 of 6,001 searched")
	b.eval(`document.querySelector("#rows a").click()`)
	b.until(`document.querySelector("#rows .record")`)
	require.Contains(t, b.text("#rows .record pre"), "<script>window.hit = 1</script>")
	require.Contains(t, b.text("#rows .record dl"), "<b>bold</b>")
	require.Equal(t, "undefined", b.eval("typeof window.hit"))
	b.eval(`document.querySelector("#rows [data-view][href*=hex]").click()`)
	b.until(`document.querySelector("#rows .record pre").innerText.includes("3c 73 63 72 69 70 74")`)
	fine("a record that would be a script")

	// The live view shows new records until it is stopped.
	b.open(base + "records?topic=shipments&follow=1")
	b.until(`document.querySelector("#found").innerText.includes("Waiting")`)
	store(t, log, "shipments", 1, "on its way")
	b.until(`document.querySelector("#rows").innerText.includes("on its way")`)
	b.eval(`document.querySelector("#stop").click()`)
	b.until(`document.querySelector("#found").innerText.includes("Stopped")`)
	fine("the live view")

	// Preview and reset offsets.
	b.open(base + "group?name=shipping")
	b.navigating(func() {
		b.eval(`(() => {
			const form = document.querySelector("#reset form");
			form.elements.to.value = "newest";
			form.requestSubmit();
		})()`)
	})
	require.Contains(t, b.text(".lead"), "Nothing has been changed yet.")
	b.navigating(func() { b.eval(`document.querySelector(".decide button").click()`) })
	require.Contains(t, b.text("#sums"), "lag of 0 records")
	fine("the reset")

	b.open(base + "records?topic=orders&where=json&name=customer.name&text=ada&from=newest")
	b.until(`document.querySelector("#stop").hidden`)
	require.Contains(t, b.text("#found"), "500 records found")
	b.eval(`document.querySelector("#rows a").click()`)
	b.until(`document.querySelector("#rows .record")`)
	b.screenshot(filepath.Join(pictures, "records.png"))
	fine("the search")

	// Matches from several partitions are in time order, and continue on the next page.
	b.open(base + "records?topic=clicks&text=lamp")
	var times []string
	for range 2 {
		b.until(`document.querySelector("#stop").hidden && !document.querySelector("#more").hidden`)
		times = append(times, strings.Split(b.eval(`[...document.querySelectorAll("#rows time")].map((e) => e.textContent).join()`), ",")...)
		b.navigating(func() { b.eval(`document.querySelector("#more a").click()`) })
	}
	b.until(`document.querySelector("#stop").hidden`)
	require.Len(t, times, 1000)
	slices.Reverse(times)
	require.True(t, slices.IsSorted(times), times)
	fine("the pages of a search")

	// A form that fails keeps its input, and focuses the field at fault.
	b.open(base + "records?topic=orders")
	b.navigating(func() {
		b.eval(`(() => {
			const form = document.querySelector("#produce form");
			form.elements.value.value = "\n</textarea>\u200d";
			form.elements.headers.value = "note";
			form.requestSubmit();
		})()`)
	})
	require.Equal(t, "headers", b.eval(`new Promise((done) => requestAnimationFrame(() => done(document.activeElement.name)))`))
	require.Contains(t, b.text("#form-error"), "name=value")
	require.Equal(t, "\n</textarea>\u200d", b.eval(`document.querySelector("#produce form").elements.value.value`))
	for _, logged := range b.takeErrors() {
		require.Contains(t, logged, "400") // Chromium logs the page's status
	}

	// Create an ACL in the form, which hides the name field for the cluster. Then check access.
	b.open(base + "rights")
	b.navigating(func() {
		b.eval(`(() => {
			const form = document.querySelector("#rule form");
			form.elements.kind.value = "cluster";
			form.elements.kind.dispatchEvent(new Event("change", { bubbles: true }));
			if (!form.elements.name.closest("label").hidden) throw new Error("a cluster has a name");
			form.elements.user.value = "ada";
			form.elements.operation.value = "alter";
			form.requestSubmit();
		})()`)
	})
	b.follow("#question button")
	require.Contains(t, b.text(".done"), "The ACL was stored.")
	b.open(base + "rights?do=read&kind=topic&name=orders")
	require.Contains(t, b.text(".answer"), "billing may read topic:orders")
	b.screenshot(filepath.Join(pictures, "rights.png"))
	fine("the rights")
	require.NoError(t, member.Close())

	// Logging in redirects to the requested page.
	access := leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "secret"}})
	b.open(visit(t, "/shop/log/", newConsole(t, log, console.Login(access))).base + "topics?search=ord")
	require.Equal(t, "", b.eval(nameless))
	b.navigating(func() {
		b.eval(`(() => {
			const form = document.querySelector("main form");
			form.elements.user.value = "root";
			form.elements.password.value = "secret";
			form.requestSubmit();
		})()`)
	})
	require.Contains(t, b.text("#list"), "orders")
	require.Contains(t, b.text("header"), "root")
	b.navigating(func() { b.eval(`document.querySelector("header button").click()`) })
	require.Contains(t, b.text("h1"), "Log in")
	fine("the login")

	scratch := t.ArtifactDir() // for the pictures that the manual lacks; go test -artifacts keeps them
	browseQuestions(t, b, pictures, scratch)
	browseRepetitions(t, b, scratch)
	browseTransaction(t, b, scratch)
	browseRows(t, b, pictures)
	browseJobs(t, b, pictures)
}

// smallPackets is a script that delivers streamed responses in small pieces, as a network does.
const smallPackets = `{
	const whole = fetch;
	fetch = async (url, options) => {
		const answer = await whole(url, options);
		if (answer.headers.get("Content-Type") !== "application/x-ndjson") return answer;
		const transform = (chunk, out) => {
			for (let at = 0; at < chunk.length; at += 100) out.enqueue(chunk.subarray(at, at + 100));
		};
		return new Response(answer.body.pipeThrough(new TransformStream({ transform })), answer);
	};
}`

// nameless is a script that lists the controls without an accessible name.
const nameless = `[...document.querySelectorAll("a, button, input:not([type=hidden]), select, textarea, summary, img, meter, progress")].filter((e) => {
	if (e.tagName === "IMG") return !e.hasAttribute("alt");
	const says = ["A", "BUTTON", "SUMMARY"].includes(e.tagName) ? [e] : [...(e.labels || [])];
	return !e.ariaLabel && !says.some((one) => one.textContent.trim());
}).map((e) => e.outerHTML).join("\n")`

// number is eval for a numeric result.
func (b *browser) number(script string) (n int) {
	b.t.Helper()
	_, err := fmt.Sscan(b.eval(script), &n)
	require.NoError(b.t, err)
	return n
}

// fillAccess creates a shop's users, ACLs and quotas.
func fillAccess(v *visitor) {
	v.t.Helper()
	send := func(page string, fields ...string) {
		v.t.Helper()
		status, body := v.send(page, fields...)
		require.Equal(v.t, http.StatusOK, status, body)
	}
	for _, user := range []string{"ada", "billing", "shop"} {
		send("users", "action", "set", "name", user, "password", user, "again", user)
	}
	for _, rule := range [][5]string{{"shop", "write", "topic", "orders"}, {"billing", "read", "topic", "orders"}, {"billing", "read", "group", "billing*"}, {"billing", "all", "topic", "invoices-*"},
		{"*", "describe", "cluster"}, {"ada", "read", "topic", "*"}, {"ada", "read", "topic", "payments", "1"}} {
		send("rights", "user", rule[0], "operation", rule[1], "kind", rule[2], "name", rule[3], "deny", rule[4])
	}
	send("quotas", "user", "*", "producer_byte_rate", "20MiB", "consumer_byte_rate", "50MiB")
	send("quotas", "user", "shop", "producer_byte_rate", "100MiB", "request_percentage", "150")
	send("quotas", "address", "*", "connection_creation_rate", "20")
}

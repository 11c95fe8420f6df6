package console_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

// optionalBrowser starts a browser, or skips the test. picture takes a screenshot if -leat.pictures is set.
func optionalBrowser(t *testing.T) (b *browser, picture func(name string)) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	b = startBrowser(t)
	b.size(1200, 760, "light")
	return b, func(name string) {
		if *picturesFlag != "" {
			b.screenshot(filepath.Join(t.ArtifactDir(), name+".png"))
		}
	}
}

func (b *browser) logInAs(base, user, password string) {
	b.t.Helper()
	b.open(base + "login")
	b.navigating(func() {
		b.eval(fmt.Sprintf(`(() => {
			const form = document.querySelector("main form");
			form.elements.user.value = %q;
			form.elements.password.value = %q;
			form.requestSubmit();
		})()`, user, password))
	})
}

// shows waits until the open page has a text.
func (b *browser) shows(text string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`document.querySelector("main").innerText.includes(%q)`, text))
}

var rootAccess = leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "secret"}})

func commitAtStart(t *testing.T, log *leat.Log, group string, topics ...string) {
	t.Helper()
	offsets := make(map[leat.TopicPartition]leat.OffsetAndMetadata)
	for _, topic := range topics {
		offsets[leat.TopicPartition{Topic: topic}] = leat.OffsetAndMetadata{}
	}
	require.NoError(t, log.SetGroupOffsets(t.Context(), group, offsets))
}

// newLimitedLog returns a Log on which nobody has no ACLs, and ada may describe the topic orders and the groups ada-*.
func newLimitedLog(t *testing.T) *leat.Log {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	for _, topic := range []string{"orders", "secrets"} {
		makeTopic(t, log, topic, 1)
		store(t, log, topic, 0, "a", "b", "c")
	}
	commitAtStart(t, log, "ada-open", "orders")
	commitAtStart(t, log, "ada-mixed", "orders", "secrets")
	commitAtStart(t, log, "ada-closed", "secrets")
	commitAtStart(t, log, "other", "orders")
	c := newConsole(t, log)
	for _, r := range []request{
		{"users", "action=set&name=nobody&password=p&again=p"}, {"users", "action=set&name=ada&password=p&again=p"},
		{"rights", "user=ada&operation=describe&kind=topic&name=orders"}, {"rights", "user=ada&operation=describe&kind=group&name=ada-*"},
	} {
		require.Equal(t, http.StatusSeeOther, r.to(t, c).Code, r)
	}
	return log
}

// limitedViews has, by user and page, a text that the page shows and one that it must not show.
var limitedViews = map[string]map[string][2]string{
	"nobody": {
		"":        {"The topics are unknown", "empty log"},
		"topics":  {"Your ACLs may hide", "No topics yet"},
		"groups":  {"The groups are unknown", "No consumer groups yet"},
		"queues":  {"The queues are unknown", "No queues yet"},
		"cluster": {"Your ACLs may hide", "Check that all nodes"},
	},
	"ada": {
		"":                      {"You can see 1 topic with 3 records", "No alerts"},
		"group?name=ada-open":   {"lag of 3 records", "also has offsets"},
		"group?name=ada-mixed":  {"also has offsets in topics that you may not describe", "lag of 3"},
		"group?name=ada-closed": {"The committed offsets are unknown", "lag of 0"},
		"group?name=ada-none":   {"does not exist", "not authorized"},
		"group?name=other":      {"not authorized to describe group:other", "does not exist"},
		"queue?name=other":      {"not authorized to describe group:other", "does not exist"},
		"topic?name=secrets":    {"not authorized to describe topic:secrets", "does not exist"},
	},
}

func TestPagesMarkWhatACLsHide(t *testing.T) {
	c := newConsole(t, newLimitedLog(t), console.Login(rootAccess))
	for user, pages := range limitedViews {
		v := visit(t, "/", c)
		v.send("login", "user", user, "password", "p")
		for page, texts := range pages {
			_, body, _ := v.open(page)
			require.Contains(t, words(body), texts[0], "%s: /%s", user, page)
			require.NotContains(t, words(body), texts[1], "%s: /%s", user, page)
		}
	}
	v := visit(t, "/", c)
	_, body := v.send("login", "user", "root", "password", "secret")
	require.NotContains(t, body, "may hide")
}

func TestBrowserLimitedUser(t *testing.T) {
	b, picture := optionalBrowser(t)
	base := visit(t, "/", newConsole(t, newLimitedLog(t), console.Login(rootAccess))).base
	for user, pages := range limitedViews {
		b.logInAs(base, user, "p")
		picture(user)
		for page, texts := range pages {
			b.open(base + page)
			require.Contains(t, b.text("main"), texts[0], "%s: /%s", user, page)
			require.NotContains(t, b.text("main"), texts[1], "%s: /%s", user, page)
		}
	}
}

func TestBrowserOpenPageShowsCause(t *testing.T) {
	b, picture := optionalBrowser(t)
	log := leattest.New(t, leattest.WithoutLeakCheck())
	makeTopic(t, log, "orders", 1)
	store(t, log, "orders", 0, "a", "b", "c")
	commitAtStart(t, log, "billing", "orders")
	failJobs(t, log, "mailer", "mails", "550 mailbox is full")
	c := newConsole(t, log, console.Login(rootAccess))
	var cut atomic.Bool
	base := visit(t, "/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cut.Load() {
			http.Error(w, "the proxy has no upstream", http.StatusBadGateway)
			return
		}
		c.ServeHTTP(w, r)
	})).base
	b.logInAs(base, "root", "secret")
	change := func(page, form string) {
		t.Helper()
		require.Equal(t, http.StatusSeeOther, request{page, form}.to(t, newConsole(t, log)).Code, form)
	}

	// The page returns after a failure, with the input of its form.
	b.open(base + "group?name=billing")
	b.eval(`document.querySelector("#reset").open = true; document.querySelector("#reset form").elements.number.value = "-7"`)
	cut.Store(true)
	b.shows("the proxy has no upstream")
	require.NotContains(t, b.text("body"), "lag of")
	picture("cut")
	cut.Store(false)
	b.shows("lag of 3 records")
	require.Equal(t, "-7", b.eval(`document.querySelector("#reset form").elements.number.value`))

	require.NoError(t, log.DeleteGroup(t.Context(), "billing"))
	b.shows(`Group "billing" does not exist.`)
	require.NotContains(t, b.text("body"), "lag of")
	picture("deleted")

	b.open(base + "topic?name=orders")
	require.NoError(t, log.DeleteTopic(t.Context(), "orders"))
	b.shows(`Topic "orders" does not exist.`)

	b.open(base + "job?name=mailer&job=mails:0:0")
	change("jobs", "name=mailer&job=mails:0:0&dead=true&action=cancel")
	b.shows("The queue does not list this job.")

	b.open(base + "jobs?name=mailer")
	change("queue", "name=mailer&action=delete&confirm=mailer")
	b.shows(`Queue "mailer" does not exist.`)

	b.open(base)
	b.navigating(func() { change("users", "action=set&name=root&password=other&again=other") })
	require.Contains(t, b.text("main"), "Your session has ended.")
}

func TestBrowserOutage(t *testing.T) {
	b, picture := optionalBrowser(t)
	nodes := newShopCluster(t)
	base := visit(t, "/", newConsole(t, nodes.Node(1))).base
	b.open(base)
	nodes.Stop(3)
	b.shows("Data is safe")
	picture("overview")
	b.follow(".troubles a")
	require.Contains(t, b.text("#attention"), "add a node first")
	require.Contains(t, b.text("#affected tbody tr"), "orders")
	picture("cluster")

	b.open(base + "group?name=billing")
	require.Contains(t, b.text("main"), "lag of 3 records")
	nodes.Stop(2)
	b.shows("may have lost its quorum")
	require.NotContains(t, b.text("body"), "lag of 3")
	picture("quorum")
	b.open(base + "cluster")
	picture("cluster-quorum")
}

// outside is a script that lists the controls and cells that extend beyond the window, with all forms open.
const outside = `(() => {
	for (const d of document.querySelectorAll("details")) d.open = true;
	return [...document.querySelectorAll("a:not(.skip), button, input, select, textarea, summary, td, h1, p")]
		.filter((e) => e.getBoundingClientRect().right > document.documentElement.clientWidth + 1).map((e) => e.outerHTML.slice(0, 120)).slice(0, 3).join("\n");
})()`

// lateActions is a script that lists the actions that follow a table in the tab order.
const lateActions = `[...document.querySelectorAll(".panel:has(form) > summary")].filter((e) =>
	document.querySelector("table")?.compareDocumentPosition(e) & Node.DOCUMENT_POSITION_FOLLOWING).map((e) => e.textContent).join()`

func TestBrowserActionsComeFirstAndFit(t *testing.T) {
	b, picture := optionalBrowser(t)
	log := leattest.New(t, leattest.WithoutLeakCheck())
	long := "a.topic.with.a.rather.long.name.that.has.no.spaces.v1"
	_, err := log.CreateTopic(t.Context(), long, leat.TopicConfig{Partitions: 2, Retention: 30 * 24 * time.Hour})
	require.NoError(t, err)
	store(t, log, long, 0, strings.Repeat("value", 100))
	commitAtStart(t, log, long, long)
	for i := range 35 {
		makeTopic(t, log, fmt.Sprint("topic-", i), 1)
	}
	_, err = log.CreateTopic(t.Context(), "rows", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	failJobs(t, log, "mailer", "mails", "550 mailbox is full")
	v := visit(t, "/", newConsole(t, log))
	fillAccess(v)
	v.send("schedules", "action", "set", "name", "nightly", "topic", long, "cron", "30 2 * * *")
	for _, width := range []int{1200, 360} {
		b.size(width, 760, "light")
		check := func(name string) {
			picture(fmt.Sprint(width, "-", name))
			assert.Empty(t, b.eval(lateActions), name)
			assert.Empty(t, b.eval(outside), "%s at %d", name, width)
			assert.LessOrEqual(t, b.number("document.documentElement.scrollWidth"), width, name)
		}
		for _, page := range []string{"", "topics", "topic?name=" + long, "records?topic=" + long, "record?partition=0&offset=0&topic=" + long, "table?topic=rows",
			"groups", "group?name=" + long, "queues", "queue?name=mailer", "jobs?name=mailer", "job?name=mailer&job=mails:0:0", "schedules",
			"cluster", "users", "rights?do=read&kind=topic&name=orders", "quotas"} {
			b.open(v.base + page)
			name, _, _ := strings.Cut(page, "?")
			check(name)
		}
		b.open(v.base + "group?name=" + long)
		b.navigating(func() { b.eval(`document.querySelector("#reset form").requestSubmit()`) })
		check("reset")
	}
}

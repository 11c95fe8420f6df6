package console_test

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

// linkTo returns the address of a page's first link with the text.
func linkTo(t *testing.T, body, text string) string {
	t.Helper()
	found := regexp.MustCompile(`href="([^"]*)"[^>]*>` + regexp.QuoteMeta(text) + `</a>`).FindStringSubmatch(body)
	require.NotNil(t, found, "no link %q in %s", text, words(body))
	return html.UnescapeString(found[1])
}

// press submits the form in the element with the id, with the button of an action.
func (v *visitor) press(body, id, action string) string {
	v.t.Helper()
	form := regexp.MustCompile(`(?s)id="` + id + `".*?</form>`).FindString(body)
	require.Contains(v.t, form, `name="action" value="`+action+`"`)
	fields := inputOf(form)
	fields.Set("action", action)
	resp, err := v.client.PostForm(v.base+"job", fields)
	require.NoError(v.t, err)
	_, body, _ = v.read(resp)
	return body
}

// queueKeys makes the queue mailer with a ready job for each key, and returns its worker.
func queueKeys(t *testing.T, log *leat.Log, keys ...string) *leat.Worker {
	t.Helper()
	makeTopic(t, log, "mails", 1)
	var records []leat.Record
	for _, key := range keys {
		records = append(records, leat.Record{Topic: "mails", Key: []byte(key), Value: []byte("<script>for " + key),
			Headers: []leat.Header{{Key: "null"}, {Key: "trace", Value: []byte("<b>7")}}})
	}
	require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(records...) }))
	w, err := log.NewWorker(t.Context(), "mailer", []string{"mails"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, w.Close()) })
	return w
}

func TestJobPage(t *testing.T) {
	log := leattest.New(t)
	w := queueKeys(t, log, "ada", "bob")
	jobs, err := w.Take(t.Context(), 1)
	require.NoError(t, err)
	require.NoError(t, w.Finish(t.Context(), leat.RetryAfter(73*time.Hour+time.Minute*30, errors.New("<img>\n\x1bfull")), jobs...))
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))

	page := linkTo(t, v.see("jobs?name=mailer"), "mails:0:0")
	body := v.see(page)
	require.Regexp(t, `State retrying Attempts 1 Next run \S+, in 3 days 1 hour .* Key ada null trace <b>7 .* <script>for ada`, words(body))
	require.Contains(t, body, "&lt;img&gt;\n\\x1bfull")
	require.NotRegexp(t, `<script>|<b>7|<img>|\x1b`, body)
	require.Contains(t, v.see(linkTo(t, body, "Hex")), "3c 73 63 72")
	require.Equal(t, "<script>for ada", v.see(linkTo(t, body, "Download")))

	readOnly := newConsole(t, log, console.ReadOnly(), console.WithSharedTemplates())
	shown := request{page: page + "&confirm=1"}.to(t, readOnly).Body.String()
	require.Contains(t, words(shown), "State retrying")
	require.NotRegexp(t, `method="post"|Cancel`, shown)
	require.Equal(t, http.StatusForbidden, request{"job", "name=mailer&job=mails:0:0&action=cancel"}.to(t, readOnly).Code)

	status, failed := v.send(page, "name", "mailer", "job", "mails:0:0", "action", "reschedule", "time", "soon")
	require.Equal(t, http.StatusBadRequest, status)
	require.Regexp(t, `State retrying .* not a valid time`, words(failed))
	require.Regexp(t, `which was retrying, is ready to run\. .* State ready`, words(v.press(body, "actions", "run")))
	require.Contains(t, words(v.see(page)), "State ready", "the link names the old state")

	for path, want := range map[string]int{
		"job?name=mailer&job=mails:0:9": http.StatusNotFound, "job?name=missing&job=mails:0:0": http.StatusNotFound,
		"job?name=mailer&job=x": http.StatusBadRequest, "job?name=mailer&job=mails:0:0&in=x": http.StatusBadRequest,
	} {
		status, _, _ := v.open(path)
		require.Equal(t, want, status, path)
	}
}

func TestJobCancelAsksFirst(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "mailer", "mails", "full")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for _, c := range []struct{ button, job, question, done string }{
		{"Discard…", "mails:0:0", "Discard this dead letter?", "was discarded."},
		{"Cancel…", "mails:0:1", "Cancel this job?", "was canceled."},
	} {
		const list = "jobs?name=mailer&search=k"
		require.NotContains(t, v.see(list), `value="cancel"`)
		page := linkTo(t, v.see(list), c.button)
		question := v.see(page)
		require.Contains(t, question, c.question)
		require.Contains(t, words(v.see(list)), c.job, "asking changes nothing")
		after := words(v.press(question, "confirm", "cancel"))
		require.Regexp(t, c.done+` .* with “k” in the key`, after)
		require.NotContains(t, after, c.job)
		gone := v.see(page)
		require.Regexp(t, `does not list this job.* job \d`, words(gone), "the topic still has the record")
		require.NotContains(t, gone, `method="post"`)
	}
}

func TestJobSearchInLongBacklog(t *testing.T) {
	log := leattest.New(t)
	keys := make([]string, 130)
	for i := range keys {
		keys[i] = fmt.Sprint("user-", i)
	}
	keys[125] = "<b>needle"
	queueKeys(t, log, keys...)
	upper := func(b []byte) (any, error) { return strings.ToUpper(string(b)), nil }
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates(), console.WithSearchedJobsMax(100), console.WithDecoders("mails", upper, nil)))

	body := v.see("jobs?name=mailer&search=%3Cb%3Eneedle")
	require.Regexp(t, `Found 0 jobs with “<b>needle” in the key, among 100 searched.* stopped early`, words(body))
	require.NotRegexp(t, `<b>needle|There are no`, body)
	body = v.see(linkTo(t, body, "Continue the search"))
	require.Contains(t, words(body), "Found 1 job ")
	require.NotContains(t, body, "stopped early")
	require.Contains(t, words(v.see(linkTo(t, body, "mails:0:125"))), "State ready")
	require.Regexp(t, `too many jobs .* State unknown .* <script>for <b>needle`, words(v.see("job?name=mailer&job=mails:0:125")))

	// The pages of a search have each match once. This text is only in the decoded keys.
	var found []string
	body = v.see("jobs?name=mailer&search=USER")
	for _, want := range []int{50, 50, 29} {
		page := regexp.MustCompile(`>mails:0:\d+</a>`).FindAllString(body, -1)
		require.Len(t, page, want)
		require.NotSubset(t, found, page[:1])
		found = append(found, page...)
		if want == 50 {
			body = v.see(linkTo(t, body, "Next"))
		}
	}
}

func TestJobTabsHaveCounts(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "mailer", "mails", "full", "unknown")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	require.Contains(t, words(v.see("jobs?name=mailer&state=ready")), "all 3 in flight 0 retrying 0 dead 2 blocked 0 scheduled 0 ready 1")

	// A queue without topics has no counts.
	v.send("queue?name=mailer", "name", "mailer", "action", "detach", "topic", "mails")
	require.Regexp(t, `Some counts are unknown: .* all unknown in flight unknown`, words(v.see("jobs?name=mailer")))
}

func TestJobPageObeysACLs(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "mailer", "mails", "mailbox is full")
	c := newConsole(t, log, console.WithSharedTemplates(), console.Login(leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})))
	root, ada := visit(t, "/", c), visit(t, "/", c)
	root.send("login", "user", "root", "password", "r00t")
	root.send("users", "action", "set", "name", "ada", "password", "a", "again", "a")
	ada.send("login", "user", "ada", "password", "a")
	const ready, dead = "job?name=mailer&job=mails:0:1", "job?name=mailer&job=mails:0:0"
	denied := func(pages ...string) {
		t.Helper()
		for _, page := range pages {
			status, _, _ := ada.open(page)
			require.Equal(t, http.StatusForbidden, status, page)
		}
	}
	denied(ready)
	root.send("rights", "user", "ada", "operation", "describe", "kind", "group", "name", "mailer")
	root.send("rights", "user", "ada", "operation", "describe", "kind", "topic", "name", "mails")
	denied(ready, ready+"&download=1", "jobs?name=mailer&state=ready&search=k")

	// Now ada may read the jobs, but not the dead letters, and may change nothing.
	root.send("rights", "user", "ada", "operation", "read", "kind", "topic", "name", "mails")
	require.Contains(t, words(ada.see(ready)), "State ready")
	denied(dead + "&in=dead")
	text := words(ada.see(dead))
	require.Contains(t, text, "State unknown")
	require.NotContains(t, text, "mailbox is full")
	require.Contains(t, ada.press(ada.see(ready+"&confirm=1"), "confirm", "cancel"), "is not authorized")
}

package console_test

import (
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

func TestJobActions(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "mailer", "mails", "full", "unknown")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	const page = "jobs?name=mailer"
	act := func(action, job, time string) (int, string) {
		status, body := v.send(page, "name", "mailer", "action", action, "job", job, "time", time)
		return status, words(body)
	}
	require.Regexp(t, `Queues Name .* Dead letters mailer 1 0 .*2`, words(v.see("")))
	v.see(page)
	_, text := act("run", "mails:0:1", "")
	require.Contains(t, text, "The dead letter of offset 1 in partition 0 was redriven.")
	require.Regexp(t, `mails:0:0 dead .* mails:0:1 ready .* mails:0:2 ready`, text)
	_, text = act("cancel", "mails:0:0", "")
	require.NotContains(t, text, "mails:0:0")
	_, text = act("reschedule", "mails:0:2", "2999-01-01")
	require.Contains(t, text, "2999-01-01T00:00:00Z")
	for _, c := range [][]string{{"cancel", "mails:0:0", "", "is finished"}, {"reschedule", "mails:0:2", "soon", "not a valid time"}, {"reschedule", "x", "1h", "TOPIC:PARTITION:OFFSET"}} {
		status, text := act(c[0], c[1], c[2])
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, text, c[3])
	}
	require.Contains(t, words(v.see(page+"&state=blocked")), "There are no blocked jobs.")
	for path, want := range map[string]int{"jobs?name=missing": http.StatusNotFound, "jobs": http.StatusNotFound, page + "&state=x": http.StatusBadRequest, page + "&page=!": http.StatusBadRequest} {
		status, _, _ := v.open(path)
		require.Equal(t, want, status, path)
	}
	readOnly := newConsole(t, log, console.ReadOnly(), console.WithSharedTemplates())
	for _, page := range []string{page, "schedules"} {
		require.NotContains(t, request{page: page}.to(t, readOnly).Body.String(), `method="post"`)
	}
}

func TestJobSelection(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "mailer", "mails", "full", "unknown")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	const page = "jobs?name=mailer"
	require.Contains(t, v.see(page+"&state=dead"), `<option value="dead" selected>`)
	for _, c := range []struct {
		action, state, key, confirm string
		status                      int
		want                        string
	}{
		{"cancel", "", "", "mail", http.StatusBadRequest, "does not match"},
		{"run", "ready", "", "mailer", http.StatusBadRequest, "must be empty or one of"},
		{"cancel", "", "nobody", "mailer", http.StatusOK, "Canceled 0 jobs."},
		{"run", "dead", "", "mailer", http.StatusOK, "Redrove 2 jobs (2 dead)."},
		{"cancel", "", "", "mailer", http.StatusOK, "Canceled 3 jobs (3 ready). There are no jobs."},
	} {
		status, body := v.send(page, "name", "mailer", "action", c.action+"-selected", "selected", c.state, "key", c.key, "confirm", c.confirm)
		require.Contains(t, words(body), c.want)
		require.Equal(t, c.status, status)
	}
	_, body := v.send(page, "name", "mailer", "action", "cancel-selected", "confirm", "mailer", "totals", `{"changed": {"ready": 7}}`, "failed", "no leader")
	require.Regexp(t, `Canceled 7 jobs .* may be left.* no leader`, words(body), "a continuation keeps the totals and the error")
}

func TestJobSelectionContinues(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "mailer", "mails", "full", "unknown")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates(), console.WithSelectionTime(time.Nanosecond)))
	_, body := v.send("jobs?name=mailer", "name", "mailer", "action", "cancel-selected", "confirm", "mailer")
	require.Contains(t, words(body), "Canceled 1 job (1 ready) so far. Continue with the rest")
	resp, err := v.client.PostForm(v.base+"jobs?name=mailer", inputOf(regexp.MustCompile(`(?s)id="resume">.*?</form>`).FindString(body)))
	require.NoError(t, err)
	_, body, _ = v.read(resp)
	require.Contains(t, words(body), "Canceled 3 jobs (2 dead, 1 ready). There are no jobs.")
}

func TestQueueAdministration(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "mailer", "mails")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	const page = "queue?name=mailer"
	v.see(page)
	for _, c := range []struct {
		want   string
		fields []string
	}{
		{"Resume the queue", []string{"action", "pause"}},
		{"Pause the queue", []string{"action", "resume"}},
		{"share.delivery.count.limit 1 ", []string{"action", "set", "property", "share.delivery.count.limit", "value", "1"}},
		{"leat.share.backoff.max.ms 3 days (259200000) ", []string{"action", "set", "property", "leat.share.backoff.max.ms", "value", "259200000"}},
		{"was rejected", []string{"action", "set", "property", "share.delivery.count.limit", "value", "0"}},
		{"does not read topic", []string{"action", "detach", "topic", "other"}},
		{"The queue reads no topic yet.", []string{"action", "detach", "topic", "mails"}},
		{"does not match", []string{"action", "delete", "confirm", "x"}},
		{"No queues yet.", []string{"action", "delete", "confirm", "mailer"}},
	} {
		_, body := v.send(page, append(c.fields, "name", "mailer")...)
		require.Contains(t, words(body), c.want)
	}
}

func TestSchedules(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "reports", 1)
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	require.Contains(t, words(v.see("schedules")), "There are no schedules")
	set := func(cron string) (int, string) {
		return v.send("schedules", "action", "set", "name", "<b>", "topic", "reports", "cron", cron, "zone", "Europe/Berlin", "value", "<script>", "missed", "all")
	}
	status, body := set("* *")
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, words(body), "five fields")
	require.Contains(t, body, `value="Europe/Berlin"`)
	_, body = set("@yearly")
	require.NotRegexp(t, `<script>|<b>`, body)
	require.Regexp(t, `<b> reports @yearly in Europe/Berlin, catching up – \d+-12-31T23:00:00Z <script>`, words(body))
	require.Regexp(t, `(?s)value="@yearly".*value="all" selected`, v.see("schedules?name=%3Cb%3E"))
	_, body = v.send("schedules", "action", "delete", "name", "<b>")
	require.Contains(t, words(body), "The schedule was deleted.")
	all, err := log.Schedules(t.Context())
	require.NoError(t, err)
	require.Empty(t, all)
}

func TestJobSelectionAcceptsNameAsShown(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 1)
	w, err := log.NewWorker(t.Context(), "a\tb", []string{"t"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	status, body := visit(t, "/", newConsole(t, log)).send("jobs?name=a%09b", "name", "a\tb", "action", "cancel-selected", "confirm", `a\x09b`)
	require.Equal(t, http.StatusOK, status, words(body))
}

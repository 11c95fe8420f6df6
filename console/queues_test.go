package console_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// failJobs runs a queue on a new topic. Each reason makes a dead letter, and one more job is left waiting.
func failJobs(t *testing.T, log *leat.Log, group, topic string, reasons ...string) {
	t.Helper()
	makeTopic(t, log, topic, 1)
	values := make([]string, len(reasons)+1)
	for i := range values {
		values[i] = fmt.Sprint("job ", i)
	}
	store(t, log, topic, 0, values...)
	w, err := log.NewWorker(t.Context(), group, []string{topic})
	require.NoError(t, err)
	for _, reason := range reasons {
		jobs, err := w.Take(t.Context(), 1)
		require.NoError(t, err)
		require.NoError(t, w.Finish(t.Context(), leat.Reject(errors.New(reason)), jobs...))
	}
	require.NoError(t, w.Close())
	require.Eventually(t, func() bool {
		q, err := log.DescribeQueue(t.Context(), group)
		return err == nil && q.Dead == 0
	}, time.Minute, time.Millisecond)
}

func TestQueues(t *testing.T) {
	log := leattest.New(t)
	c := newConsole(t, log, console.WithSharedTemplates())
	v := visit(t, "/", c)
	require.Contains(t, words(v.see("queues")), "No queues yet.")

	const name, shown = "<b>\x1b", `<b>\x1b`
	failJobs(t, log, name, "mails", "mailbox is full", "<script>\x1b[2J")
	v = visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	require.Regexp(t, ` 0 1 0 0 0 \d+ \w+ ago 2$`, words(v.see("queues")))
	require.Contains(t, words(v.see("groups")), "No consumer groups yet.")
	overview := words(v.see(""))
	require.Contains(t, overview, "These queues have dead letters: "+shown)
	require.Contains(t, overview, "none is in flight, in these queues: "+shown)

	page := "queue?name=" + url.QueryEscape(name)
	body := v.see(page)
	require.NotRegexp(t, `<script>|<b>|\x1b`, body)
	require.Contains(t, words(body), "1 unfinished job, 0 in flight , 0 retrying , 0 scheduled , 0 workers")
	body = v.see("jobs?name=" + url.QueryEscape(name))
	require.NotRegexp(t, `<script>|<b>|\x1b`, body)
	require.Regexp(t, `1 – mailbox is full k0 job 0 .* 1 – <script>\\x1b\[2J k1 job 1`, words(body))
	status, _, _ := v.open("queue?name=missing")
	require.Equal(t, http.StatusNotFound, status)

	readOnly := newConsole(t, log, console.ReadOnly(), console.WithSharedTemplates())
	require.NotContains(t, request{page: page}.to(t, readOnly).Body.String(), `method="post"`)
	require.Equal(t, http.StatusForbidden, request{page, "name=" + url.QueryEscape(name)}.to(t, readOnly).Code)

	_, body = v.send(page, "name", name)
	require.Contains(t, words(body), "2 jobs were redriven.")
	require.Contains(t, words(body), "3 unfinished jobs")
	require.Contains(t, words(body), "No dead letter is waiting")
}

func TestFaultsInQueues(t *testing.T) {
	t.Parallel()
	b := newFaultyBroker(t)
	failJobs(t, b.log, "mailer", "mails", "mailbox is full")
	pages := []request{{page: "queues"}, {page: "queue?name=mailer"}}
	b.Inject(kafkatest.Fault{})
	c := b.connect(t)
	require.NoError(t, c.PinSnapshot(t.Context()))
	require.NoError(t, c.Close())
	faults, tested := b.Faults(), 0
	var want []string
	for _, f := range append([]kafkatest.Fault{{}}, faults...) {
		if want != nil && (f.Key != kmsg.DescribeShareGroupOffsets || f.Undetectable) {
			continue
		}
		f.Repeat = want != nil
		b.Inject(f)
		c := b.connect(t)
		for i, r := range pages {
			if w := r.to(t, c); f.Repeat {
				requireHonest(t, fmt.Sprint(f, " /", r), want[i], w)
				tested++
			} else {
				want = append(want, w.Body.String())
			}
		}
		require.NoError(t, c.Close())
	}
	require.NotZero(t, tested)
	testPageFaults(t, b, pages[1])
}

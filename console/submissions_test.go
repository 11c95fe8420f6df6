package console_test

import (
	"context"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

const ranOnce = "The form was submitted again, but ran only the first time."

// TestFormRunsOnce submits each form, undoes its effect, and submits it again as a browser would.
func TestFormRunsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		failJobs(t, log, "q", "t", "full")
		require.NoError(t, log.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		reset := func(to string) string { return "name=g&action=reset&plan=" + url.QueryEscape(`[{"t":"t","o":`+to+`}]`) }
		produce := request{"records?topic=t", "topic=t&value=v"}
		for _, c := range []struct {
			request
			undo        request
			check, want string
		}{
			{produce, request{}, "topic?name=t", "3 records"},
			{request{"jobs?name=q", "name=q&action=cancel-selected&selected=ready&confirm=q"}, produce, "queue?name=q", "1 unfinished job"},
			{request{"job?name=q&job=t:0:3", "name=q&action=reschedule&job=t:0:3&time=1d"}, request{"jobs?name=q", "name=q&action=run&job=t:0:3"}, "queue?name=q", "0 scheduled"},
			{request{"queue?name=q", "name=q&action=pause"}, request{"queue?name=q", "name=q&action=resume"}, "queue?name=q", "Pause the queue"},
			{request{"topics", "name=u"}, request{"topic?name=u", "name=u&action=delete&confirm=u"}, "topic?name=u", "does not exist"},
			{request{"topic?name=t", "name=t&action=set&setting=retention.ms&value=9d"}, request{"topic?name=t", "name=t&action=inherit&setting=retention.ms"}, "topic?name=t", "no overrides"},
			{request{"group?name=g", reset("1")}, request{"group?name=g", reset("4")}, "group?name=g", "lag of 0 records"},
			{request{"schedules", "action=set&name=s&topic=t&every=9d"}, request{"schedules", "action=delete&name=s"}, "schedules", "no schedules"},
			{setUser, request{"users", "action=delete&name=ada"}, "users", "No users"},
			{setRule, request{"rights", "action=delete&rule=" + url.QueryEscape(`["ada","read","topic:orders","*",false]`)}, "rights", "No ACLs"},
			{setQuota, request{"quotas", "action=delete&user=ada"}, "quotas", "No quotas"},
		} {
			path, _, _ := strings.Cut(c.page, "?")
			form := v.fill(c.page, fieldsOf(t, c.form+"&confirmed=")...)
			status, body := v.post(path, form)
			require.Equal(t, http.StatusOK, status, "%s: %s", c.request, words(body))
			require.NotContains(t, body, ranOnce)
			if c.undo.page != "" {
				status, body = v.send(c.undo.page, fieldsOf(t, c.undo.form)...)
				require.Equal(t, http.StatusOK, status, "%s: %s", c.undo, words(body))
			}
			v.post(path, form)
			time.Sleep(2 * time.Second)
			_, body, _ = v.open(c.check)
			require.Contains(t, words(body), c.want, c.request)
		}
	})
}

func TestDoubleClickProducesOneRecord(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 1)
	c := newConsole(t, log, console.WithSharedTemplates())
	gone, cancel := context.WithCancel(t.Context())
	cancel() // a browser abandons the request of the earlier click
	var clicks sync.WaitGroup
	responses := make([]*httptest.ResponseRecorder, 4)
	for i := range responses {
		clicks.Go(func() { responses[i] = postWith(gone, c, "records", "once=1&topic=t&value=v") })
	}
	clicks.Wait()
	for _, w := range responses {
		require.Contains(t, w.Header().Get("Location"), "as=0&")
	}
	require.Contains(t, postWith(t.Context(), c, "records", "once=1&topic=t&value=edited").Header().Get("Location"), "as=1&", "other input from the same page")
	require.Contains(t, postWith(t.Context(), c, "records", "once=2&topic=t&value=v").Header().Get("Location"), "as=2&", "the same input from a new page")
	repeated := postWith(t.Context(), c, "records", "once=1&topic=t&value=v").Header().Get("Location")
	require.Contains(t, request{page: repeated}.to(t, c).Body.String(), "at offset 0. "+ranOnce)

	// A rejected form has not run yet.
	require.Equal(t, http.StatusNotFound, postWith(t.Context(), c, "records", "once=1&topic=u").Code)
	makeTopic(t, log, "u", 1)
	require.Equal(t, http.StatusSeeOther, postWith(t.Context(), c, "records", "once=1&topic=u").Code)
}

func TestUnknownOutcomeIsNotRepeated(t *testing.T) {
	b := newFaultyBroker(t)
	c := b.connect(t)
	defer c.Close()
	b.Inject(kafkatest.Fault{Key: kmsg.Produce, Kind: kafkatest.Fail, Path: "Topics.Partitions", Code: -1, Repeat: true})
	require.Equal(t, http.StatusBadGateway, postWith(t.Context(), c, "records", "once=1&topic=orders&value=draft").Code)
	b.Inject(kafkatest.Fault{})
	w := postWith(t.Context(), c, "records", "once=1&topic=orders&value=draft")
	require.Equal(t, http.StatusConflict, w.Code)
	require.Regexp(t, "draft .* already submitted.* the outcome is unknown", words(w.Body.String()))
}

func TestSelectionContinuesOnce(t *testing.T) {
	log := leattest.New(t)
	failJobs(t, log, "q", "t", "full", "unknown")
	c := newConsole(t, log, console.WithSharedTemplates(), console.WithSelectionTime(time.Nanosecond))
	result := request{page: request{"jobs", "name=q&action=cancel-selected&confirm=q"}.to(t, c).Header().Get("Location")}
	form := regexp.MustCompile(`(?s)action="([^"]*)" id="resume">.*?</form>`).FindStringSubmatch(result.to(t, c).Body.String())
	require.NotNil(t, form)
	fields := inputOf(form[0])
	require.Equal(t, http.StatusSeeOther, postWith(t.Context(), c, html.UnescapeString(form[1]), fields.Encode()).Code)
	require.NotContains(t, result.to(t, c).Body.String(), `id="resume"`, "after the back button")
}

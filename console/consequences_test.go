package console_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// inBubble runs a test with a Log and a visitor of its console.
func inBubble(t *testing.T, test func(*testing.T, *leat.Log, *visitor)) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, leattest.WithoutLeakCheck())
		test(t, log, visitInMemory(t, newConsole(t, log, console.WithSharedTemplates())))
	})
}

// delayJobs gives queue q, whose topic is mails, 3 delayed jobs that a worker has read, 2 that none has, and a ready job.
func delayJobs(t *testing.T, log *leat.Log) {
	makeTopic(t, log, "mails", 1)
	p, err := log.NewProducer()
	require.NoError(t, err)
	produce := func(key string, headers ...leat.Header) {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "mails", Key: []byte(key), Value: []byte("v"), Headers: headers})
		require.NoError(t, err)
	}
	later := leat.NotBefore(time.Now().Add(day))
	for _, key := range []string{"ada", "bob", "cy"} {
		produce(key, later)
	}
	produce("now")
	w, err := log.NewWorker(t.Context(), "q", []string{"mails"})
	require.NoError(t, err)
	jobs, err := w.Take(t.Context(), 1)
	require.NoError(t, err)
	require.NoError(t, w.Finish(t.Context(), nil, jobs...))
	require.NoError(t, w.Close())
	produce("ada", later)
	produce("dee", later)
	produce("now")
	require.NoError(t, p.Close())
}

func TestSelectionChangesTheJobsThatItHasCounted(t *testing.T) {
	for form, want := range map[string]string{
		"action=cancel-selected&selected=scheduled":         "5 jobs (5 scheduled)",
		"action=cancel-selected&selected=scheduled&key=ada": "2 jobs (2 scheduled)",
		"action=cancel-selected&selected=ready":             "1 job (1 ready)",
		"action=cancel-selected":                            "6 jobs (5 scheduled, 1 ready)",
		"action=run-selected":                               "5 jobs (5 scheduled)",
	} {
		inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
			delayJobs(t, log)
			require.Contains(t, words(v.see("jobs?name=q")), "scheduled 3")
			_, question := v.submit("jobs?name=q", fieldsOf(t, form+"&name=q&confirm=q")...)
			require.Contains(t, words(question), "This applies to "+want, form)
			require.Equal(t, !strings.Contains(form, "ready"), strings.Contains(question, "no worker has read them"), form)
			_, body := v.agree("jobs", question)
			require.Contains(t, words(body), want, form)
		})
	}
}

func TestGrownSelectionIsAskedAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		failJobs(t, log, "q", "mails")
		_, question := v.submit("jobs?name=q", fieldsOf(t, "action=cancel-selected&name=q&confirm=q")...)
		store(t, log, "mails", 0, "new")
		_, again := v.agree("jobs", question)
		require.Regexp(t, askedAboutLess+".* Cancel 2 jobs", words(again))
	})
}

func TestJobOfReplacedTopicIsNotCanceled(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		failJobs(t, log, "q", "t")
		question := v.see("job?name=q&job=t:0:0&confirm=1")
		recreate(t, log, 1)
		require.Contains(t, v.press(question, "confirm", "cancel"), "topic t has been replaced")
	})
}

func TestPagesOfJobsShowPausedQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		failJobs(t, log, "q", "t")
		for _, action := range []string{"pause", "resume"} {
			v.send("queue?name=q", "name", "q", "action", action)
			for _, page := range []string{"jobs?name=q", "job?name=q&job=t:0:0"} {
				require.Equal(t, action == "pause", strings.Contains(v.see(page), "The queue is paused"), page)
			}
		}
	})
}

// The records differ in size, so the count cannot be derived from the share of bytes.
func TestSizeLimitDeletesTheRecordsThatItHasCounted(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		makeTopic(t, log, "t", 2)
		for _, value := range slices.Concat(slices.Repeat([]string{"small"}, 20), slices.Repeat([]string{strings.Repeat("x", 5000)}, 3)) {
			store(t, log, "t", 0, value)
		}
		store(t, log, "t", 1, "stays")
		trim(t, log, "t", 2)
		_, question := v.submit("topic?name=t", fieldsOf(t, "name=t&action=set&setting=retention.bytes&value=9000")...)
		require.Contains(t, question, "Change it and delete 19 records")
		v.agree("topic", question)
		topic, err := log.Topic(t.Context(), "t")
		require.NoError(t, err)
		result, err := topic.ApplyRetention(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 19, result.RecordsRemoved)
	})
}

func TestQuestionsAboutSourceNameItsAggregates(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		fixture.OpenAggregates(t, leattest.Dial(t, log))
		for form, want := range map[string]string{
			"action=delete&confirm=calls":                  `calls\? The aggregates that read this topic stop, and cannot be rebuilt afterwards: usage\.`,
			"action=set&setting=retention.ms&value=1h":     `can no longer be rebuilt in full: usage\. Records older`,
			"action=set&setting=retention.bytes&value=100": `can no longer be rebuilt in full: usage\. The oldest`,
		} {
			_, question := v.submit("topic?name=calls", fieldsOf(t, form+"&name=calls")...)
			require.Regexp(t, want, words(question))
		}
	})
}

func TestScheduleFormNamesWhatItReplaces(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		makeTopic(t, log, "t", 1)
		set := func(page, name, every string) (int, string) {
			return v.post(page, v.fill(page, "action", "set", "topic", "t", "name", name, "every", every))
		}
		names := func() (all []string) {
			schedules, err := log.Schedules(t.Context())
			require.NoError(t, err)
			for _, s := range schedules {
				all = append(all, s.Name+" "+s.Every.String())
			}
			return all
		}
		set("schedules", "a", "1h")
		set("schedules", "b", "1h")
		set("schedules?name=b", "b", "2h")
		require.Equal(t, []string{"a 1h0m0s", "b 2h0m0s"}, names(), "creating and changing ask nothing")

		_, question := set("schedules", "a", "3h")
		require.Contains(t, words(question), "replaces the existing schedule a (every 1h0m0s, to topic t)")
		set("schedules?name=a", "a", "4h")
		_, question = v.agree("schedules", question)
		require.Regexp(t, askedAboutAnother+".*every 4h", words(question))

		status, failed := set("schedules?name=a", "c", "soon")
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, words(failed), "Change a", "the corrected form still renames")

		_, question = set("schedules?name=a", "c", "5h")
		require.Contains(t, words(question), "Rename schedule a to c?")
		v.agree("schedules", question)
		require.Equal(t, []string{"b 2h0m0s", "c 5h0m0s"}, names())

		_, question = set("schedules?name=c", "b", "6h")
		require.Regexp(t, "replaces the existing schedule b .* Schedule c will be deleted", words(question))
		v.agree("schedules", question)
		require.Equal(t, []string{"b 6h0m0s"}, names())
	})
}

func TestNullValueNamesTheRowThatItDeletes(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
		require.NoError(t, err)
		makeTopic(t, log, "plain", 1)
		remove := func(topic string) string {
			_, question := v.submit("records?topic="+topic, "topic", topic, "key", "a", "tombstone", "1")
			return question
		}
		require.Contains(t, remove("plain"), "If topic plain is a table or is compacted")
		question := remove("t")
		require.Contains(t, question, "has no row with this key")
		for range 2 { // the row appears, and is then written again
			storeAged(t, log, "t", 1, 0)
			_, question = v.agree("records", question)
			require.Regexp(t, askedAboutLess+`.* Delete row a of table t\?`, words(question))
		}
		v.agree("records", question)
		require.Contains(t, remove("t"), "has no row with this key")
	})
}

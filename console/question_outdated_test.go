package console_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

const (
	askedAboutAnother = "its object has been replaced or changed"
	askedAboutLess    = "may now affect more than the previous question showed"
)

// recreate replaces topic t by one with n records.
func recreate(t *testing.T, log *leat.Log, n int) {
	require.NoError(t, log.DeleteTopic(t.Context(), "t"))
	makeTopic(t, log, "t", 1)
	storeAged(t, log, "t", n, time.Hour)
}

func commitAt(t *testing.T, log *leat.Log, offset leat.Offset) {
	require.NoError(t, log.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: offset}}))
}

func TestOutdatedQuestionIsAskedAgain(t *testing.T) {
	type change func(*testing.T, *leat.Log, *visitor)
	replace := func(t *testing.T, log *leat.Log, _ *visitor) { recreate(t, log, 2) }
	produce := func(t *testing.T, log *leat.Log, _ *visitor) { storeAged(t, log, "t", 2, time.Hour) }
	commit := func(t *testing.T, log *leat.Log, _ *visitor) { commitAt(t, log, 2) }
	addJob := func(t *testing.T, log *leat.Log, _ *visitor) { store(t, log, "mails", 0, "new") }
	submit := func(page, form string) change {
		return func(t *testing.T, _ *leat.Log, v *visitor) { v.send(page, fieldsOf(t, form)...) }
	}
	const topic, queue = "topic?name=t", "queue?name=q"
	for name, c := range map[string]struct {
		page, form string
		change     change
		want       string
	}{
		"replaced topic":   {topic, "name=t&action=delete&confirm=t", replace, askedAboutAnother + ".* and 2 records"},
		"grown topic":      {topic, "name=t&action=delete&confirm=t", produce, askedAboutLess + ".* and 5 records"},
		"partitions":       {topic, "name=t&action=partitions&partitions=3", replace, askedAboutAnother},
		"config of other":  {topic, "name=t&action=set&setting=retention.ms&value=30m", replace, askedAboutAnother},
		"config of more":   {topic, "name=t&action=set&setting=retention.ms&value=30m", produce, askedAboutLess + ".* delete 5 records"},
		"other config":     {topic, "name=t&action=set&setting=cleanup.policy&value=compact,delete", submit(topic, "name=t&action=set&setting=retention.ms&value=9d"), askedAboutAnother},
		"group":            {"group?name=g", "name=g&action=delete&confirm=g", commit, askedAboutAnother},
		"queue":            {queue, "name=q&action=delete&confirm=q", addJob, askedAboutLess + ".* 2 unfinished jobs"},
		"topic of a queue": {queue, "name=q&action=detach&topic=mails", addJob, askedAboutLess + ".* 2 unfinished jobs"},
		"queue setting":    {queue, "name=q&action=set&property=leat.share.keep&value=false", addJob, askedAboutLess},
		"quota":            {"quotas", "action=delete&user=ada", submit("quotas", "user=ada&producer_byte_rate=1MiB"), askedAboutAnother},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := leattest.New(t)
				makeTopic(t, log, "t", 1)
				storeAged(t, log, "t", 3, time.Hour)
				commitAt(t, log, 1)
				failJobs(t, log, "q", "mails", "full")
				v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
				_, question := v.submit(c.page, fieldsOf(t, c.form)...)
				c.change(t, log, v)
				time.Sleep(time.Second)
				_, again := v.agree(c.page, question)
				require.Regexp(t, c.want, words(again))
				status, body := v.agree(c.page, again)
				require.Equal(t, http.StatusOK, status, words(body))
				require.NotRegexp(t, questionForm, body)
			})
		})
	}
}

func TestQuestionCanIncludeSteadyTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		makeTopic(t, log, "t", 1)
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		_, question := v.submit("topic?name=t", fieldsOf(t, "name=t&action=delete&confirm=t")...)
		answer := func(change func()) string {
			change()
			time.Sleep(time.Second)
			_, body := v.agree("topic", strings.Replace(question, `name="growing"`, `name="growing" checked`, 1))
			return body
		}
		produce := func() { storeAged(t, log, "t", 1, 0) }
		question = answer(produce)
		require.Contains(t, question, askedAboutLess)
		require.Contains(t, answer(func() { recreate(t, log, 1) }), askedAboutAnother, "the box covers only the same topic")

		_, question = v.submit("topic?name=t", fieldsOf(t, "name=t&action=delete&confirm=t")...)
		question = answer(produce)
		require.Contains(t, answer(produce), "Topic t was deleted")
	})
}

func TestOutdatedResetIsPreviewedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		makeTopic(t, log, "t", 1)
		storeAged(t, log, "t", 9, time.Hour)
		commitAt(t, log, 8)
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		_, body := v.submit("group?name=g", fieldsOf(t, "name=g&action=preview&to=newest")...)
		require.Contains(t, body, "1 record will be skipped")
		reset := func() string {
			time.Sleep(time.Second)
			_, next := v.post("group", inputOf(body[strings.Index(body, `class="decide"`):]))
			return next
		}
		commitAt(t, log, 2)
		body = reset()
		require.Regexp(t, "Nothing was reset.* 7 records will be skipped", words(body))
		storeAged(t, log, "t", 3, 0)
		require.Regexp(t, "lag of 3 records", words(reset()), "the reset skips only what it has shown")
	})
}

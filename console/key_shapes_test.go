package console_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

func TestKeyShapeHoldsOnEveryPage(t *testing.T) {
	ctx, log := t.Context(), leattest.New(t)
	prices, err := leat.OpenTable(ctx, log, "prices", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for key, want := range map[string]int{"20270105": http.StatusOK, "abcdefgh": http.StatusBadRequest, "0x3432": http.StatusBadRequest} {
		status, _ := v.send("records?topic=prices", "topic", "prices", "key", key, "value", "lamp")
		require.Equal(t, want, status, key)
		status, _ = v.send("schedules", "action", "set", "name", "s", "topic", "prices", "every", "1000h", "key", key)
		require.Equal(t, want, status, key)
	}
	value, _, err := prices.Get(ctx, 20270105)
	require.NoError(t, err)
	require.Equal(t, "lamp", value)
	require.NoError(t, prices.Put(ctx, 52, "desk")) // its last byte is the digit 4
	w, err := log.NewWorker(ctx, "q", []string{"prices"})
	require.NoError(t, err)
	jobs, err := w.Take(ctx, 2)
	require.NoError(t, err)
	require.NoError(t, w.Finish(ctx, leat.Snooze(time.Hour), jobs...))
	require.NoError(t, w.Close())

	for page, want := range map[string]string{
		"records?topic=prices":                     "20270105 lamp",
		"record?topic=prices&partition=0&offset=0": "Key 20270105",
		"record?topic=prices&partition=0&offset=1": "leat produce prices --key=52",
		"table?topic=prices":                       "20270105 lamp",
		"jobs?name=q":                              "20270105 lamp",
		"jobs?name=q&search=20270105":              "Found 1 job ",
		"jobs?name=q&search=4":                     "Found 0 jobs",
		"job?name=q&job=prices:0:0":                "Key 20270105",
	} {
		require.Contains(t, words(v.see(page)), want, page)
	}
	require.Contains(t, v.see("schedules?name=s"), `value="20270105"`)
	for query, want := range map[string]int{"where=key&text=20270105": 1, "text=2027": 1, "where=key&text=4": 0} {
		_, last := v.find("topic=prices&" + query)
		require.Equal(t, want, last.Found, query)
	}
	_, body := v.send("jobs?name=q", "action", "cancel-selected", "name", "q", "key", "20270105", "confirm", "q")
	require.Contains(t, words(body), "Canceled 1 ")
}

func TestJSONKeyIsSpelledAsTheCodecDoes(t *testing.T) {
	ctx, log := t.Context(), leattest.New(t)
	teams, err := leat.OpenTable(ctx, log, "teams", leat.JSONCodec[string](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	const typed, lookup = `"R&D"`, "table?topic=teams&key=%22R%26D%22" // the codec escapes the ampersand
	v.send("records?topic=teams", "topic", "teams", "key", typed, "value", "lamp")
	value, _, err := teams.Get(ctx, "R&D")
	require.NoError(t, err)
	require.Equal(t, "lamp", value)

	require.NoError(t, log.Update(ctx, func(tx *leat.Tx) error { return tx.Put(teams.Untyped(), []byte(typed), []byte("desk")) }))
	require.Contains(t, v.see(lookup), "desk")
	v.send("records?topic=teams", "topic", "teams", "key", typed, "tombstone", "on")
	require.Contains(t, v.see(lookup), "lamp")
}

func TestSearchOfTupleKeys(t *testing.T) {
	type key struct {
		User string
		N    int
		ID   [2]byte
	}
	log := leattest.New(t)
	table, err := leat.OpenTable(t.Context(), log, "t", leat.TupleCodec[key](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	for _, k := range []key{{"ann", 42, [2]byte{0xab, 0xcd}}, {"anna", 142, [2]byte{}}, {"\x00", 42, [2]byte{}}} {
		require.NoError(t, table.Put(t.Context(), k, "v"))
	}
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for query, want := range map[string]int{
		"where=keyjson&name=User&text=ann": 1, "where=keyjson&name=N&text=42": 2, "where=keyjson&name=N": 3, "where=keyjson&name=M": 0,
		"where=key&text=ann,42": 1, "where=key&text=ann,42,AB-CD": 1, "where=key&text=ann": 2,
	} {
		_, last := v.find("topic=t&" + query)
		require.Equal(t, want, last.Found, query)
	}
}

// withoutDeadLetters returns a console whose user ada may read the jobs of the queue mailer, but not its dead letter.
func withoutDeadLetters(t *testing.T) *console.Console {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	failJobs(t, log, "mailer", "mails", "mailbox is full")
	c := newConsole(t, log, console.WithSharedTemplates(), console.Login(leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})))
	root := visit(t, "/", c)
	root.send("login", "user", "root", "password", "r00t")
	root.send("users", "action", "set", "name", "ada", "password", "a", "again", "a")
	root.send("rights", "user", "ada", "operation", "describe", "kind", "group", "name", "mailer")
	root.send("rights", "user", "ada", "operation", "read", "kind", "topic", "name", "mails")
	return c
}

func TestJobsWithoutRightToDeadLetters(t *testing.T) {
	ada := visit(t, "/", withoutDeadLetters(t))
	ada.send("login", "user", "ada", "password", "a")
	for query, want := range map[string]string{"": "mails:0:1", "&search=k": "mails:0:1", "&search=none": "Found 0", "&state=dead": "retrying"} {
		text := words(ada.see("jobs?name=mailer" + query))
		require.Contains(t, text, want, query)
		require.Contains(t, text, "listing dead letters needs read on their topic")
		require.NotContains(t, text, "mailbox is full")
		require.NotContains(t, text, "There are no")
		require.NotContains(t, text, "dlq.mailer", "ada may not describe the topic")
	}
}

func TestDeadLetterHasKeyShapeOfItsTopic(t *testing.T) {
	ctx, log := t.Context(), leattest.New(t)
	reports, err := leat.OpenTopic(ctx, log, "reports", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	letter, err := reports.Encode(-1234, "lamp")
	require.NoError(t, err)
	letter.Topic, letter.Headers = "dlq.q", []leat.Header{{Key: leat.DeadLetterTopicHeader, Value: []byte("reports")}}
	_, err = log.CreateTopic(ctx, "dlq.q", leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, log.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(letter) }))

	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	page := words(v.see("record?topic=dlq.q&partition=0&offset=0"))
	require.Contains(t, page, "Key -1234")
	require.Contains(t, page, "key_base64", "the command that produces it again has the bytes")
	_, last := v.find("topic=dlq.q&where=key&text=-1234")
	require.Equal(t, 1, last.Found)
}

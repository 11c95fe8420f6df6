package console_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

func TestValueShapeHoldsOnEveryPage(t *testing.T) {
	ctx, log := t.Context(), leattest.New(t)
	totals, err := leat.OpenTable(ctx, log, "totals", leat.StringCodec(), leat.IntCodec[int64](), leat.TopicConfig{})
	require.NoError(t, err)
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for value, want := range map[string]int{"1313": http.StatusOK, "abcdefgh": http.StatusBadRequest, "": http.StatusBadRequest} {
		status, _ := v.send("records?topic=totals", "topic", "totals", "key", "ada", "value", value)
		require.Equal(t, want, status, value)
		status, _ = v.send("schedules", "action", "set", "name", "s", "topic", "totals", "every", "1000h", "key", "ada", "value", value)
		require.Equal(t, want, status, value)
	}
	value, _, err := totals.Get(ctx, "ada")
	require.NoError(t, err)
	require.EqualValues(t, 1313, value)
	require.NoError(t, totals.Put(ctx, "bob", 52)) // its last byte is the digit 4
	store(t, log, "totals", 0, "77", `{"Cents":250}`)
	letter, err := totals.Topic().Encode("eve", -99)
	require.NoError(t, err)
	letter.Topic, letter.Headers = "dlq.q", []leat.Header{{Key: leat.DeadLetterTopicHeader, Value: []byte("totals")}}
	makeTopic(t, log, "dlq.q", 1)
	require.NoError(t, log.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(letter) }))
	w, err := log.NewWorker(ctx, "q", []string{"totals"})
	require.NoError(t, err)
	jobs, err := w.Take(ctx, 4)
	require.NoError(t, err)
	require.NoError(t, w.Finish(ctx, leat.Snooze(time.Hour), jobs...))
	require.NoError(t, w.Close())

	v = visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for page, wants := range map[string][]string{
		"records?topic=totals":                     {"ada 1313", "k0 0x3737", `k1 {"Cents":250}`, "Values have the shape int64"},
		"record?topic=totals&partition=0&offset=0": {"shape int64 Text Hex Download 1313", "1313 | leat produce"},
		"record?topic=totals&partition=0&offset=3": {"Cents 250", "0x7b2243656e7473223a3235307d | leat produce"},
		"records?topic=dlq.q":                      {"eve -99"},
		"table?topic=totals":                       {"ada 1313"},
		"table?topic=totals&encoding=hex":          {"616461 1313"},
		"table?topic=totals&key=bob":               {"Download 52"},
		"jobs?name=q":                              {"ada 1313"},
		"job?name=q&job=totals:0:0":                {"Download 1313"},
		"schedules":                                {" 1313 "},
	} {
		for _, want := range wants {
			require.Contains(t, words(v.see(page)), want, page)
		}
	}
	require.Contains(t, v.see("schedules?name=s"), `value="1313"`)
	for query, want := range map[string]int{"where=value&text=1313": 1, "text=131": 1, "where=value&text=4": 0, "text=77": 1, "where=json&name=Cents&text=250": 1} {
		_, last := v.find("topic=totals&" + query)
		require.Equal(t, want, last.Found, query)
	}
}

func TestSearchIgnoresEscapesOfJSON(t *testing.T) {
	log := leattest.New(t)
	const escaped = `{"name":"AT\u0026T","city":"Z\u00fcrich"}`
	queueKeys(t, log, escaped, `C:\`, `\u00`, `\ud83d\`)
	makeTopic(t, log, "t", 1)
	require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) error {
		return tx.Produce(leat.Record{Topic: "t", Key: []byte(escaped)}, leat.Record{Topic: "t", Value: []byte(escaped)},
			leat.Record{Topic: "t", Headers: []leat.Header{{Key: "h", Value: []byte(escaped)}}})
	}))
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for _, text := range []string{"AT&T", "Zürich", `AT\u0026T`} {
		for where, want := range map[string]int{"": 3, "key": 1, "value": 1, "header": 1} {
			_, last := v.find("topic=t&where=" + where + "&text=" + url.QueryEscape(text))
			require.Equal(t, want, last.Found, "%s in %s", text, where)
		}
		require.Contains(t, words(v.see("jobs?name=mailer&search="+url.QueryEscape(text))), "Found 1 job ")
	}
	_, last := v.find("topic=t&where=exactkey&text=" + url.QueryEscape(`{"name": "AT&T", "city": "Zürich"}`))
	require.Equal(t, 1, last.Found)
}

func TestExactKeySearch(t *testing.T) {
	ctx, log := t.Context(), leattest.New(t)
	makeTopic(t, log, "t", 3)
	for p := range int32(3) {
		store(t, log, "t", p, strings.Fields(strings.Repeat("v ", 12))...) // k1 is in every partition
	}
	prices, err := leat.OpenTable(ctx, log, "prices", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{Partitions: 4})
	require.NoError(t, err)
	for key := range int64(20) {
		require.NoError(t, prices.Put(ctx, key, "v"))
	}
	queueKeys(t, log, "order-12", "order-123")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	_, last := v.find("topic=t&where=exactkey&text=k1")
	require.Equal(t, 3, last.Found)
	for key := range 20 {
		_, last := v.find(fmt.Sprint("topic=prices&where=exactkey&text=", key))
		require.Equal(t, 1, last.Found, key)
		require.Less(t, last.Scanned, int64(20), "a table has a key in one partition")
	}
	jobs := v.see("jobs?name=mailer&search=order-12&exact=1")
	require.Contains(t, words(jobs), "Found 1 job ")
	require.Contains(t, words(v.see(linkTo(t, jobs, "mails:0:0"))), "order-12")
	_, body, _ := v.open("records?topic=prices&where=exactkey&text=x")
	require.Contains(t, words(body), "The key must have the shape int64")
}

// withGaps makes the topic t with the records a, b and c, which a transaction's markers separate and follow.
func withGaps(t *testing.T, log *leat.Log) {
	makeTopic(t, log, "t", 1)
	makeTopic(t, log, "other", 1)
	client, err := kgo.NewClient(kgo.SeedBrokers(leattest.ServeKafka(t, log)), kgo.TransactionalID("gaps"))
	require.NoError(t, err)
	defer client.Close()
	for _, value := range []string{"a", "aborted", "b", "c"} {
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Key: []byte(" two  spaces\t"), Value: []byte("value-" + value)}).FirstErr())
		require.NoError(t, client.EndTransaction(t.Context(), value != "aborted"))
	}
}

func TestAdjacentRecordsSkipGaps(t *testing.T) {
	log := leattest.New(t)
	withGaps(t, log)
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	page := v.see("record?topic=t&partition=0&offset=0")
	require.NotContains(t, page, ">Previous<")
	for _, step := range []struct{ link, want string }{
		{"Next", "value-b"}, {"Next", "value-c"}, {"Next", "This is the last record"}, {"Previous", "value-b"}, {"Previous", "value-a"},
	} {
		page = v.see(linkTo(t, page, step.link))
		require.Contains(t, page, step.want)
	}
	store(t, log, "other", 0, "only")
	v = visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	require.NotContains(t, v.see("record?topic=other&partition=0&offset=0"), ">Next<")
}

func TestInvalidCursorIsNamed(t *testing.T) {
	log := leattest.New(t)
	queueKeys(t, log, "ada")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for _, page := range []string{"records?topic=mails&at=x", "record?topic=mails&partition=0&offset=0&at=x", "jobs?name=mailer&page=x",
		"jobs?name=mailer&page=x&search=a", "job?name=mailer&job=mails:0:0&in=ready&at=x"} {
		status, body, _ := v.open(page)
		require.Equal(t, http.StatusBadRequest, status, page)
		require.Contains(t, body, "position to continue from", page)
	}
}

package console_test

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/leattest"
)

// appendEvents appends to a stream of the topic orders, which it creates with three partitions.
func appendEvents[K any](t *testing.T, log *leat.Log, keys leat.Codec[K], key K, events ...string) {
	t.Helper()
	streams, err := leat.OpenStreams(t.Context(), log, "orders", keys, leat.StringCodec(), leat.TopicConfig{Partitions: 3})
	require.NoError(t, err)
	_, err = streams.Append(t.Context(), key, leat.AnyVersion, events...)
	require.NoError(t, err)
}

// addressIn returns the address that the group of a pattern matches in a page.
func addressIn(t *testing.T, body, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(body)
	require.NotNil(t, match, "%s in %s", pattern, words(body))
	return html.UnescapeString(match[1])
}

func TestStreamPages(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "plain", 1)
	var events []string
	for i := range 120 {
		events = append(events, fmt.Sprintf("event-%d.", i+1))
	}
	appendEvents(t, log, leat.IntCodec[int64](), 42, events...)
	appendEvents(t, log, leat.IntCodec[int64](), 43, "other")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for _, page := range []string{"records?topic=", "topic?name="} {
		require.Contains(t, v.see(page+"orders"), `href="stream?topic=orders"`)
		require.NotContains(t, v.see(page+"plain"), ">Streams<")
	}
	require.Contains(t, v.see("topic?name=orders"), `action="stream"`)
	require.NotContains(t, v.see("records?topic=orders"), `method="post"`)
	status, body := v.post("records", v.fill("records?topic=plain", "topic", "orders", "value", "x"))
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, words(body), "the topic has event streams")

	shown := regexp.MustCompile(`event-\d+\.`)
	first := v.see("stream?topic=orders&key=42")
	require.Contains(t, words(first), "at version 120, with 120 events")
	require.Equal(t, events[:50], shown.FindAllString(first, -1))
	second := v.see(addressIn(t, first, `href="([^"]*)" rel="next"`))
	require.Equal(t, events[50:100], shown.FindAllString(second, -1))
	require.Equal(t, events[:50], shown.FindAllString(v.see(addressIn(t, second, `href="([^"]*)" rel="prev"`)), -1))
	latest := v.see(addressIn(t, first, `href="([^"]*)">Latest`))
	require.Equal(t, events[70:], shown.FindAllString(latest, -1))
	require.NotContains(t, latest, `rel="next"`)

	record := v.see(addressIn(t, second, `href="([^"]*)" data-open`))
	require.NotContains(t, record, "leat produce")
	require.Equal(t, "stream?after=50&key=42&topic=orders", addressIn(t, record, `href="([^"]*)">Show its history`))
	rows, last := v.find("topic=orders&where=exactkey&text=43")
	require.Equal(t, 1, last.Found)
	require.Contains(t, rows, "other")

	require.Contains(t, words(v.see("stream?topic=orders&key=44")), "no stream with this key")
	for query, want := range map[string]string{
		"orders&key=ann":          "The key ",
		"orders&key=42&after=121": "is at version 120",
		"orders&key=42&after=-1":  "not a valid version",
		"plain&key=42":            "has no event streams",
	} {
		status, body, _ := v.open("stream?topic=" + query)
		require.Contains(t, []int{http.StatusBadRequest, http.StatusNotFound}, status, query)
		require.Contains(t, words(body), want, query)
	}
}

func TestStreamDeletion(t *testing.T) {
	log := leattest.New(t)
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	readOnly := visit(t, "/", newConsole(t, log, console.ReadOnly(), console.WithSharedTemplates()))
	for _, key := range []string{"\"><script>\x1b\n\xff", ""} {
		appendEvents(t, log, leat.StringCodec(), key, "<script>secret")
		page := "stream?topic=orders&key=" + url.QueryEscape(key)
		body := v.see(page)
		require.NotRegexp(t, `<script>|\x1b`, body)
		action := addressIn(t, body, `method="post" action="([^"]*)"`)
		require.NotContains(t, readOnly.see(page), `method="post"`)
		status, _ := readOnly.post(action, v.fill(page))
		require.Equal(t, http.StatusForbidden, status)

		_, question := v.post(action, v.fill(page))
		require.Contains(t, words(question), "This deletes 1 event")
		require.NotRegexp(t, `<script>|\x1b`, question)
		appendEvents(t, log, leat.StringCodec(), key, "later")
		_, question = v.agree(page, question)
		require.Contains(t, words(question), "This deletes 2 events", "the answer was about fewer events")
		require.Contains(t, v.see(page), "secret")

		status, body = v.agree(page, question)
		require.Equal(t, http.StatusOK, status)
		require.Contains(t, words(body), "leat erase")
		require.Contains(t, words(body), "The earlier events were deleted.")
		require.NotContains(t, body, "secret")
	}
}

func TestStreamPageWithGap(t *testing.T) {
	log := leattest.New(t)
	appendEvents(t, log, leat.StringCodec(), "ann", "before-gap")
	client, err := kgo.NewClient(kgo.SeedBrokers(leattest.ServeKafka(t, log)))
	require.NoError(t, err)
	defer client.Close()
	copied := &kgo.Record{Topic: "orders", Key: streamkey.NewFormat("").Stream([]byte("ann")).Key(3), Value: []byte("after-gap"),
		Headers: []kgo.RecordHeader{{Key: recordbatch.OriginHeader}}} // as by a mirror whose filter has dropped version 2
	require.NoError(t, client.ProduceSync(t.Context(), copied).FirstErr())

	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	body := v.see("stream?topic=orders&key=ann")
	require.Contains(t, body, "before-gap")
	require.Contains(t, body, "the event with version 2 is lost")
	require.NotContains(t, body, "after-gap")
	require.Contains(t, v.see(addressIn(t, body, `href="([^"]*)" rel="next"`)), "after-gap")
}

func TestStreamNeedsACLs(t *testing.T) {
	log := leattest.New(t)
	appendEvents(t, log, leat.StringCodec(), "ann", "two lamps")
	c := newConsole(t, log, console.Login(leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})), console.WithSharedTemplates())
	root, bob := visit(t, "/", c), visit(t, "/", c)
	root.send("login", "user", "root", "password", "r00t")
	root.send("users", "action", "set", "name", "bob", "password", "b", "again", "b")
	allow := func(operation string) {
		root.send("rights", "user", "bob", "operation", operation, "kind", "topic", "name", "orders")
	}
	allow("describe")
	bob.send("login", "user", "bob", "password", "b")
	const page = "stream?topic=orders&key=ann"
	status, body, _ := bob.open(page)
	require.Equal(t, http.StatusForbidden, status)
	require.Contains(t, words(body), "leat acl allow bob read topic:orders")

	allow("read")
	_, question := bob.post(page, bob.fill(page))
	status, body = bob.agree(page, question)
	require.Equal(t, http.StatusForbidden, status)
	require.Contains(t, words(body), "leat acl allow bob write topic:orders")
	require.Contains(t, bob.see(page), "two lamps")

	allow("write")
	_, body = bob.agree(page, question)
	require.Contains(t, words(body), "The stream was deleted.")
}

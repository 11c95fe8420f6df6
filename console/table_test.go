package console_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// logWithTable returns a Log with the table accounts, which has the rows, and the topic orders.
func logWithTable(t *testing.T, rows map[string]string) *leat.Log {
	log := leattest.New(t)
	makeTopic(t, log, "orders", 1)
	_, err := log.CreateTopic(t.Context(), "accounts", leat.TopicConfig{Partitions: 3, CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	table, err := log.Table(t.Context(), "accounts")
	require.NoError(t, err)
	for key, value := range rows {
		require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(table, []byte(key), []byte(value)) }))
	}
	return log
}

func TestTableLookup(t *testing.T) {
	const markup = "\"><script>\x1b"
	log := logWithTable(t, map[string]string{"ada": `{"balance":100}`, "": "of the empty key", "\xff\x00": "of a binary key", markup: markup})
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for _, page := range []string{"records?topic=", "topic?name="} {
		require.Contains(t, v.see(page+"accounts"), `href="table?topic=accounts"`)
		require.NotContains(t, v.see(page+"orders"), ">Rows<")
	}
	for query, want := range map[string]string{
		"":                                `ada {"balance":100}`,
		"&key=ada":                        "balance 100",
		"&key=":                           "of the empty key",
		"&key=ff00&encoding=hex":          "of a binary key",
		"&key=/wA%3D&encoding=base64":     "of a binary key",
		"&key=ad":                         "The table has no row with this key.",
		"&key=" + url.QueryEscape(markup): `"><script>\x1b`,
	} {
		body := v.see("table?topic=accounts" + query)
		require.Contains(t, words(body), want)
		require.NotRegexp(t, `<script>|\x1b`, body)
	}

	status, body, _ := v.open("table?topic=accounts&key=xy&encoding=hex")
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, words(body), "The key is not valid hex.")
	require.Contains(t, body, `value="xy"`)
	status, body, _ = v.open("table?topic=orders&key=ada")
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, words(body), "Topic orders is not a table.")
	status, _, _ = v.open("table?topic=missing&key=ada")
	require.Equal(t, http.StatusNotFound, status)
}

func TestTableLookupNeedsRead(t *testing.T) {
	log := logWithTable(t, map[string]string{"ada": "two lamps"})
	c := newConsole(t, log, console.Login(leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})), console.WithSharedTemplates())
	root, bob := visit(t, "/", c), visit(t, "/", c)
	root.send("login", "user", "root", "password", "r00t")
	root.send("users", "action", "set", "name", "bob", "password", "b", "again", "b")
	root.send("rights", "user", "bob", "operation", "describe", "kind", "topic", "name", "accounts")
	bob.send("login", "user", "bob", "password", "b")
	pages := []string{"table?topic=accounts&key=ada", "table?topic=accounts"}
	for _, page := range pages {
		status, body, _ := bob.open(page)
		require.Equal(t, http.StatusForbidden, status)
		require.Contains(t, words(body), "leat acl allow bob read topic:accounts")
	}

	root.send("rights", "user", "bob", "operation", "read", "kind", "topic", "name", "accounts")
	require.Contains(t, bob.see("records?topic=accounts"), ">Rows<")
	for _, page := range pages {
		require.Contains(t, bob.see(page), "two lamps")
	}
}

func TestTableLookupWithoutExtension(t *testing.T) {
	proxy := kafkatest.NewProxy(t, leattest.ServeKafka(t, logWithTable(t, nil)))
	proxy.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if resp, ok := resp.(*kmsg.DescribeProducersResponse); ok {
			resp.UnknownTags = kmsg.Tags{}
		}
	})
	c, err := console.Connect([]kgo.Opt{kgo.SeedBrokers(proxy.Addr())}, console.WithSharedTemplates())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	w := request{page: "table?topic=accounts&key=ada"}.to(t, c)
	require.Equal(t, http.StatusBadGateway, w.Code)
	require.Contains(t, words(w.Body.String()), "They are not leat, or an earlier version")
}

func TestTableKeysByShape(t *testing.T) {
	type key struct {
		User string
		N    int
	}
	log := leattest.New(t)
	table, err := leat.OpenTable(t.Context(), log, "t", leat.TupleCodec[key](), leat.StringCodec(), leat.TopicConfig{Partitions: 3})
	require.NoError(t, err)
	for k, value := range map[key]string{{"ann", -7}: "lamp", {"anna", 1}: "desk", {"<script>", 2}: "sofa"} {
		require.NoError(t, table.Put(t.Context(), k, value))
	}
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	body := v.see("table?topic=t")
	require.NotContains(t, body, "<script>")
	for _, want := range []string{"(User string, N int64)", "<script>,2 sofa", "ann,-7 lamp"} {
		require.Contains(t, words(body), want)
	}
	body = v.see("table?topic=t&match=prefix&key=ann")
	require.Contains(t, body, "lamp")
	require.NotContains(t, body, "desk", "a prefix is a whole field")
	require.Contains(t, v.see("table?topic=t&match=prefix&key=ann&encoding=text"), "desk")
	require.Contains(t, words(v.see("table?topic=t&key=anna,+1")), "Key anna,1")

	status, body, _ := v.open("table?topic=t&key=ann,x")
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, words(body), "N must be a decimal integer")
}

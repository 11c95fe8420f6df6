package console_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/registrytest"
	"github.com/leatlog/leat/leatschema"
	"github.com/leatlog/leat/leattest"
)

// storeFramed creates a topic with these offsets: 0 Avro with an Avro key, 1 Protobuf, 2 JSON Schema, 3 Avro with
// markup, 4 truncated Avro, and 5 an int64 that starts with zeros.
func storeFramed(t *testing.T, log *leat.Log, topic string) {
	makeTopic(t, log, topic, 1)
	framed := registrytest.Records(t)
	p, err := log.NewProducer()
	require.NoError(t, err)
	for _, r := range [][2][]byte{{framed["avro-key"], framed["avro"]}, {nil, framed["protobuf"]}, {nil, framed["json"]}, {nil, framed["avro-markup"]},
		{nil, framed["avro"][:12]}, {nil, []byte("\x00\x00\x01\x9b\x76\xda\xa8\x00")}} {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Key: r[0], Value: r[1]})
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

func withRegistry(t *testing.T, url string) console.Option {
	registry, err := leatschema.Open(url)
	require.NoError(t, err)
	t.Cleanup(registry.Close)
	return console.WithSchemaRegistry(registry)
}

func TestRegistryDecodesRecords(t *testing.T) {
	log := leattest.New(t)
	storeFramed(t, log, "t")
	access := leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})
	v := visit(t, "/", newConsole(t, log, withRegistry(t, registrytest.Start(t).URL), console.Login(access), console.WithSharedTemplates()))
	v.send("login", "user", "root", "password", "r00t")
	for page, want := range map[string]string{
		"records?":                 `schema 4 "order-1001" schema 3 {"id":1001,"customer":{"name":"ada"`,
		"records?from=oldest":      "shown as bytes. The first: may be in Confluent's framing with schema id 3: Avro payload",
		"record?offset=0":          `"order-1001" Key in hex 00000000041`,
		"record?offset=0&view=hex": "00 00 00 00 03 d2",
		"record?offset=1":          "order_id 1004 customer 2 fields name barbara",
		"record?offset=2":          "schema 7 JSON",
		"record?offset=3":          `<script>window.hit = "1"</script>\x1b`,
		"record?offset=4":          "schema 3? Text Hex Download Not decoded: may be in",
	} {
		body := v.see(page + "&topic=t&partition=0")
		require.Contains(t, words(body), want, page)
		require.NotRegexp(t, `<script>|\x1b`, body)
	}
	require.NotContains(t, v.see("record?topic=t&partition=0&offset=5"), "schema")

	for query, offset := range map[string]string{
		"where=json&name=customer.address.city&text=Paris": "0",
		"where=json&name=total&text=59.90":                 "0",
		"where=json&name=customer.name&text=barbara":       "1",
		"where=json&name=paid&text=false":                  "1",
		"where=json&name=customer.name&text=edsger":        "2",
		"where=value&text=-0.05":                           "3",
		"text=%3D+%221%22":                                 "3",
		"where=key&text=%22order":                          "0",
	} {
		rows, last := v.find("topic=t&" + query)
		require.Equal(t, 1, last.Found, query)
		require.Contains(t, rows, "offset="+offset, query)
		require.Equal(t, !strings.HasPrefix(query, "where=key"), strings.Contains(last.End, "1 record could be searched only as bytes"), query)
	}
}

func TestFramedRecordsWithoutSchemas(t *testing.T) {
	log := leattest.New(t)
	storeFramed(t, log, "t")
	down := registrytest.Start(t)
	down.Close()
	for reason, option := range map[string]console.Option{
		"no schema registry is set":      nil,
		"schema registry is unavailable": withRegistry(t, strings.Replace(down.URL, "//", "//ada:secret@", 1)),
	} {
		v := visit(t, "/", newConsole(t, log, option, console.WithSharedTemplates()))
		page := words(v.see("record?topic=t&partition=0&offset=1"))
		require.Contains(t, page, "schema id 9: "+reason)
		require.Contains(t, page, "00 00 00 00 09 00")
		require.NotContains(t, page, "secret")
		_, last := v.find("topic=t&where=json&name=customer.name&text=edsger")
		require.Equal(t, 1, last.Found)
		require.Contains(t, last.End, "4 records could be searched only as bytes")
		require.Contains(t, last.End, reason)
	}
}

type orderKey struct {
	Customer string
	Number   int64
}

// storeOrders creates a table whose keys are tuples, and returns the option that decodes them.
func storeOrders(t *testing.T, log *leat.Log, name string, rows map[orderKey]string, values console.Decoder) console.Option {
	_, err := log.CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: 3, CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	table, err := log.Table(t.Context(), name)
	require.NoError(t, err)
	keys := leat.TupleCodec[orderKey]()
	require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) (err error) {
		for key, value := range rows {
			b, encodeErr := keys.Encode(key)
			err = errors.Join(err, encodeErr, tx.Put(table, b, []byte(value)))
		}
		return err
	}))
	return console.WithDecoders(name, console.DecoderOf(keys), values)
}

func TestDecoders(t *testing.T) {
	log := leattest.New(t)
	framed := string(registrytest.Records(t)["avro"])
	custom := storeOrders(t, log, "custom", map[orderKey]string{{"ada", 1}: "<b>", {"ada", 2}: "panic", {"ada", 3}: "error", {"ada", 4}: "channel", {"ada", 5}: "long"}, func(b []byte) (any, error) {
		switch string(b) {
		case "panic":
			panic("<b>oops")
		case "error":
			return nil, errors.New("<b>invalid")
		case "channel":
			return make(chan int), nil
		case "long":
			return make([]int, 100_000), nil
		}
		return map[string]string{"text": string(b)}, nil
	})
	keysOnly := storeOrders(t, log, "framed", map[orderKey]string{{"grace", 7}: framed}, nil)
	v := visit(t, "/", newConsole(t, log, custom, keysOnly, withRegistry(t, registrytest.Start(t).URL), console.WithSharedTemplates()))
	const lookup = "table?topic=custom&encoding=hex&key=6164610001800000000000000"
	for page, want := range map[string]string{
		"table?topic=custom":   `{"Customer":"ada","Number":1} {"text":"<b>"}`,
		"records?topic=custom": `{"Customer":"ada","Number":2} panic`,
		"table?topic=framed":   `{"Customer":"grace","Number":7} schema 3 {"id":1001,`,
		lookup + "1":           "text <b>",
		lookup + "2":           "Not decoded: decoder panicked: <b>oops panic",
		lookup + "3":           "Not decoded: <b>invalid error",
		lookup + "4":           "Not decoded: json: unsupported type",
		lookup + "5":           "Hex Download [0,0,0,",
	} {
		body := v.see(page)
		require.Contains(t, words(body), want, page)
		require.NotRegexp(t, `<b>(oops|invalid|&#34;|<)`, body)
	}
	rows, last := v.find("topic=custom&where=keyjson&name=Number&text=3")
	require.Equal(t, 1, last.Found)
	require.Contains(t, rows, ">error<")
}

package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// fails runs a command that must fail, and returns its stderr.
func (g target) fails(t *testing.T, stdin, line string) string {
	t.Helper()
	got := leatIn(t, testContext(t), stdin, append(strings.Fields(line), "--brokers", g.addr)...)
	require.NotZero(t, got.status, line)
	return got.stderr
}

// snoozeAll makes a queue with the records of topics as scheduled jobs.
func snoozeAll(t *testing.T, log *leat.Log, queue string, n int, topics ...string) {
	w, err := log.NewWorker(t.Context(), queue, topics)
	require.NoError(t, err)
	for n > 0 {
		jobs, err := w.Take(t.Context(), n)
		require.NoError(t, err)
		require.NoError(t, w.Finish(t.Context(), leat.Snooze(time.Hour), jobs...))
		n -= len(jobs)
	}
	require.NoError(t, w.Close())
}

func TestCommandsConvertValuesByShape(t *testing.T) {
	t.Parallel()
	ctx, log := testContext(t), newLog(t)
	totals, err := leat.OpenTable(ctx, log, "totals", leat.StringCodec(), leat.IntCodec[int64](), leat.TopicConfig{})
	require.NoError(t, err)
	g := target{addr: leattest.ServeKafka(t, log)}
	g.must(t, "", "table put totals a 13")
	g.must(t, "b:-14\n", "produce totals -K :")
	g.must(t, `{"key":"c","value":"15"}`+"\n"+`{"key":"d","value_text":"16"}`, "produce totals -i json")
	for key, want := range map[string]int64{"a": 13, "b": -14, "c": 15, "d": 16} {
		got, _, err := totals.Get(ctx, key)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for line, stdin := range map[string]string{
		"table put totals e abcdefgh": "", "produce totals --key e": "1.5\n", "produce totals -i json": `{"key":"e","value":"x"}`,
		"queue schedule set s --topic totals --every 1000h --key e --value x": "",
	} {
		require.Contains(t, g.fails(t, stdin, line), "must have the shape int64", line)
	}
	require.Contains(t, g.fails(t, `{"key":"e","value_text":"1","value_base64":"gAAAAAAAACw="}`, "produce totals -i json"), "another value")

	g.must(t, "", "queue schedule set s --topic totals --every 1000h --key e --value 17")
	snoozeAll(t, log, "q", 4, "totals")
	for command, want := range map[string]string{
		"consume totals -e":                    "13\n-14\n15\n16\n",
		"consume totals -e --format <%v>":      "<-14>",
		"consume totals -e --json":             `"value_text":"-14"`,
		"table get totals b":                   "-14\n",
		"table get totals b --json":            `"value_text":"-14"`,
		"table scan totals":                    "b\t-14\n",
		"table scan totals --key-encoding hex": "62\t-14\n",
		"queue jobs q":                         " -14 ",
		"queue jobs q --json":                  `"value_text": "-14"`,
		"queue schedule list":                  " 17 ",
		"queue schedule list --json":           `"value_text": "17"`,
	} {
		require.Contains(t, g.output(t, command), want, command)
	}
}

func TestValueWithoutItsShapeIsShownAndCopied(t *testing.T) {
	t.Parallel()
	g := target{addr: leattest.ServeKafka(t, newLog(t))}
	g.must(t, "", "topic create from -c leat.value.shape=uint64")
	g.must(t, "", "topic create to -c leat.value.shape=uint64")
	g.must(t, "13\n"+`{"Cents":250}`+"\n", "produce from --encoding binary")
	g.must(t, "1099511627818\n", "produce from") // its bytes are UTF-8, and start like a schema id
	const want = "0x3133\n" + `{"Cents":250}` + "\n1099511627818\n"
	require.Equal(t, want, g.output(t, "consume from -e --decode"))
	g.must(t, g.output(t, "consume from -e --json"), "produce to -i json")
	require.Equal(t, want, g.output(t, "consume to -e"))
}

func TestValueShapeFollowsTheProgramsCodec(t *testing.T) {
	t.Parallel()
	type usage struct {
		Calls int32
		Last  time.Time
	}
	ctx, log := testContext(t), newLog(t)
	g := target{addr: leattest.ServeKafka(t, log)}
	g.must(t, "", "topic create t") // as an earlier release has left it
	topic, err := leat.OpenTopic(ctx, log, "t", leat.StringCodec(), leat.TupleCodec[usage](), leat.TopicConfig{})
	require.NoError(t, err)
	_, err = topic.Produce(ctx, "k", usage{7, time.Unix(86400, 0)})
	require.NoError(t, err)

	_, err = leat.OpenTopic(ctx, log, "t", leat.BytesCodec(), leat.BytesCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, log.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.MaxMessageBytes = 1 << 16 }))
	require.Equal(t, "7,1970-01-02T00:00:00Z\n", g.output(t, "consume t -e"))

	_, err = log.CreateTopic(ctx, "copy", topic.Untyped().Config())
	require.NoError(t, err)
	require.NotContains(t, g.output(t, "topic describe copy"), "leat.value.shape")
	_, err = leat.OpenTopic(ctx, log, "t", leat.StringCodec(), leat.FloatCodec[float64](), leat.TopicConfig{})
	require.NoError(t, err)
	require.Contains(t, g.output(t, "topic describe t"), "float64")
	_, err = leat.OpenTopic(ctx, log, "t", leat.StringCodec(), leat.JSONCodec[usage](), leat.TopicConfig{})
	require.NoError(t, err)
	require.NotContains(t, g.output(t, "topic describe t"), "leat.value.shape")
}

func TestConsumeKey(t *testing.T) {
	t.Parallel()
	g := target{addr: leattest.ServeKafka(t, newLog(t))}
	g.must(t, "", "topic create orders -p 3")
	for p := range 3 { // as after growth, or from another partitioner
		g.must(t, fmt.Sprintf("order-12=%d\norder-123=x\n=empty\n", p), fmt.Sprint("produce orders -K = -p ", p))
	}
	g.must(t, "none\n", "produce orders")
	g.must(t, `{"Team": "AT\u0026T", "City": "Z\u00fcrich"}=json`, "produce orders -K =")
	require.ElementsMatch(t, []string{"0", "1", "2"}, strings.Fields(g.output(t, "consume orders -e --key order-12")))
	require.Len(t, strings.Fields(g.output(t, "consume orders --key order-12 --count 2")), 2)
	require.Equal(t, "empty\nempty\nempty\n", g.output(t, "consume orders -e --key="))
	require.Equal(t, "json\n", g.output(t, `consume orders -e --key {"Team":"AT&T","City":"Zürich"}`))
	require.Contains(t, g.fails(t, "", "consume orders --key a --group g"), "mutually exclusive")

	g.must(t, "", "topic create prices -p 5"+createShaped+"int64")
	g.must(t, "1:a\n2:b\n3:c\n4:d\n1:e\n", "produce prices -K :")
	for key, want := range map[string]string{"1": "a\ne\n", "2": "b\n", "3": "c\n", "4": "d\n", "5": ""} {
		require.Equal(t, want, g.output(t, "consume prices -e --key "+key))
	}
	require.Equal(t, "b\n", g.output(t, "consume prices --count 1 --key 2"))
	require.Contains(t, g.fails(t, "", "consume prices -e --key x"), "must have the shape int64")
}

func TestQueueJobsKey(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	g := target{addr: leattest.ServeKafka(t, log)}
	g.must(t, "", "topic create ids -c leat.key.shape=int64")
	g.must(t, "12:first\n123:other\n12:second\n", "produce ids -K :")
	snoozeAll(t, log, "q", 3, "ids")
	all := parse[listedJobs](t, g.output(t, "queue jobs q --key 12 --json"))
	require.Len(t, all.Jobs, 2)
	require.Empty(t, all.Next)

	first := parse[listedJobs](t, g.output(t, "queue jobs q --key 12 --json -n 1"))
	require.Equal(t, all.Jobs[:1], first.Jobs)
	require.Equal(t, all.Jobs[1:], parse[listedJobs](t, g.output(t, "queue jobs q --key 12 --json --page "+first.Next)).Jobs)
	require.Contains(t, g.fails(t, "", "queue jobs q --key x"), "must have the shape int64")
	for _, flags := range []string{"--page x", "--page x --key 12"} {
		stderr := g.fails(t, "", "queue jobs q "+flags)
		require.Contains(t, stderr, "page token")
		require.NotContains(t, strings.ToLower(stderr), "config")
	}
}

func TestScanPrefixOfJSONKeysIsEscaped(t *testing.T) {
	t.Parallel()
	ctx, log := testContext(t), newLog(t)
	teams, err := leat.OpenTable(ctx, log, "teams", leat.JSONCodec[string](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, teams.Put(ctx, "AT&T Labs", "found"))
	g := target{addr: leattest.ServeKafka(t, log)}
	require.Contains(t, g.output(t, `table scan teams --prefix "AT&T`), "found")
}

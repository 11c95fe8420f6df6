package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

const createShaped = " -c cleanup.policy=compact -c leat.table=true -c leat.key.shape="

func TestProduceParsesKeysByShape(t *testing.T) {
	t.Parallel()
	g := target{addr: leattest.ServeKafka(t, newLog(t))}
	g.must(t, "", "topic create prices"+createShaped+"int64")
	for _, tt := range []struct {
		flags, input string
		key          string // "" if the input is rejected
	}{
		{"-K :", "42:v", "42"},
		{"-K :", "20270105:v", "20270105"},
		{"--key=-7", "v", "-7"},
		{"-i json", `{"key":"20270106","value":"v"}`, "20270106"},
		{"-i json", `{"key_text":"43","value":"v"}`, "43"},
		{"-i json", `{"key_base64":"gAAAAAAAACw=","value":"v"}`, "44"},
		{"-i json --key 45", `{"value":"v"}`, "45"},
		{"-K :", "abcdefgh:v", ""},
		{"-K :", "0x3432:v", ""},
		{"--key abcdefgh", "v", ""},
		{"-i json", `{"key":"abcdefgh","value":"v"}`, ""},
		{"-i json", `{"key_base64":"NDI=","value":"v"}`, ""},
		{"-i json", `{"key_text":"1","key_base64":"gAAAAAAAACw=","value":"v"}`, ""},
	} {
		got := leatIn(t, testContext(t), tt.input+"\n", strings.Fields("produce prices --brokers "+g.addr+" "+tt.flags)...)
		if tt.key == "" {
			require.NotZero(t, got.status, "%+v", tt)
			require.Contains(t, got.stderr, "key")
			continue
		}
		require.Zero(t, got.status, got.stderr)
		require.Equal(t, tt.key+"\tv\n", g.output(t, "table scan prices --prefix="+tt.key))
		g.must(t, tt.key+":\n", "produce prices -K : --empty-is-null")
	}
	require.Empty(t, g.output(t, "table scan prices"))
}

func TestCommandsSpellJSONKeysAsTheCodecDoes(t *testing.T) {
	t.Parallel()
	type key struct{ Team string }
	ctx, log := testContext(t), newLog(t)
	teams, err := leat.OpenTable(ctx, log, "teams", leat.JSONCodec[key](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	g := target{addr: leattest.ServeKafka(t, log)}
	const typed = `{"Team":"R&D"}` // the codec escapes the ampersand
	for command, value := range map[string]string{"table put teams " + typed + " put": "", "produce teams --key " + typed: "key", "produce teams -K =": typed + "=line"} {
		g.must(t, value, command)
		_, found, err := teams.Get(ctx, key{"R&D"})
		require.NoError(t, err)
		require.True(t, found, command)
		g.must(t, "", "table delete teams "+typed)
		require.Empty(t, g.output(t, "table scan teams"))
	}

	require.NoError(t, teams.Put(ctx, key{"R&D"}, "own"))
	g.must(t, "", "table put teams --key-encoding text "+typed+" foreign")
	require.Equal(t, "foreign\n", g.output(t, "table get teams "+typed))
	g.must(t, "", "table delete teams "+typed)
	require.Equal(t, "own\n", g.output(t, "table get teams "+typed))
}

func TestProduceParsesKeysWithOnlyWrite(t *testing.T) {
	t.Parallel()
	root := withAccess(t)
	root.must(t, "", "topic create prices"+createShaped+"int64")
	root.must(t, "", "acl allow shop write topic:prices")
	mustLeat(t, "20270105:v\n", "produce", "prices", "-K", ":", "--brokers", root.addr, "--user", "shop", "--password-file", passwordFile(t, "secret"))
	require.Equal(t, "20270105\tv\n", mustLeat(t, "", append([]string{"table", "scan", "prices", "--brokers", root.addr}, root.flags...)...))
}

func TestCommandsPrintKeysByShape(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	g := target{addr: leattest.ServeKafka(t, log)}
	// The bytes of this key are UTF-8, and start like a schema id.
	const key = "1099511627818"
	g.must(t, "", "topic create ids"+createShaped+"uint64")
	g.must(t, "", "table put ids "+key+" v")
	g.must(t, "", "queue schedule set s --topic ids --every 1000h --key "+key)
	w, err := log.NewWorker(t.Context(), "q", []string{"ids"})
	require.NoError(t, err)
	jobs, err := w.Take(t.Context(), 1)
	require.NoError(t, err)
	require.NoError(t, w.Finish(t.Context(), leat.Snooze(time.Hour), jobs...))
	require.NoError(t, w.Close())
	for command, want := range map[string]string{
		"consume ids -e --format <%k>":          "<" + key + ">",
		"consume ids -e --format <%k> --decode": "<" + key + ">",
		"consume ids -e --json":                 `"key_text":"` + key + `"`,
		"table scan ids --format <%k>":          "<" + key + ">",
		"table get ids " + key + " --json":      `"key_text":"` + key + `"`,
		"queue jobs q":                          " " + key + " ",
		"queue jobs q --json":                   `"key_text": "` + key + `"`,
		"queue schedule list --json":            `"key_text": "` + key + `"`,
	} {
		require.Contains(t, g.output(t, command), want, command)
	}

	// A copy keeps the bytes, even if they are also the text of another key.
	g.must(t, "", "topic create from"+createShaped+"uint8")
	g.must(t, "", "topic create to -p 5"+createShaped+"uint8")
	g.must(t, "0:a\n52:b\n200:c\n", "produce from -K :")
	g.must(t, g.output(t, "consume from -e --json"), "produce to -i json")
	require.Equal(t, "0\ta\n52\tb\n200\tc\n", g.output(t, "table scan to"))
}

func TestJobSelectionParsesKeyByShape(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	g := target{addr: leattest.ServeKafka(t, log)}
	g.must(t, "", "topic create ids"+createShaped+"uint8")
	g.must(t, "", "topic create plain")
	// The key 52 of ids has the bytes of the key 4 of plain.
	for _, topic := range []string{"ids", "plain"} {
		g.must(t, "4:dead\n52:dead\n4:waits\n52:waits\n", "produce -K : "+topic)
	}
	w, err := log.NewWorker(t.Context(), "q", []string{"ids", "plain"})
	require.NoError(t, err)
	for range 8 {
		jobs, err := w.Take(t.Context(), 1)
		require.NoError(t, err)
		outcome := leat.Snooze(time.Hour)
		if string(jobs[0].Value) == "dead" {
			outcome = leat.Reject(errors.New("failed"))
		}
		require.NoError(t, w.Finish(t.Context(), outcome, jobs...))
	}
	require.NoError(t, w.Close())
	require.Eventually(t, func() bool {
		q, err := log.DescribeQueue(t.Context(), "q")
		return err == nil && q.Dead == 0
	}, time.Minute, time.Millisecond)

	letters := strings.Fields(g.output(t, "consume dlq.q -e --format %k\\n"))
	require.ElementsMatch(t, []string{"4", "4", "52", "52"}, letters, "each has the shape of its own topic")

	require.Contains(t, g.output(t, "queue cancel q --key text --json"), `"changed": 0`, "only plain can have this key")
	require.Contains(t, g.output(t, "queue cancel q --key 4 --json"), `"changed": 4`)
	left, _, err := log.Jobs(t.Context(), "q", leat.JobQuery{})
	require.NoError(t, err)
	require.Len(t, left, 4)
	for _, j := range left {
		require.EqualValues(t, 1, j.Offset%2, "%v", j.JobID)
	}
	g.must(t, "", "queue detach q plain")
	require.Contains(t, failLeat(t, exitFailed, "queue", "cancel", "q", "--key", "text", "--brokers", g.addr), "shape uint8")
}

func TestTypedTopicHasKeyShape(t *testing.T) {
	t.Parallel()
	ctx, log := t.Context(), newLog(t)
	g := target{addr: leattest.ServeKafka(t, log)}
	reports, err := leat.OpenTopic(ctx, log, "reports", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	_, err = reports.Produce(ctx, -5, "a")
	require.NoError(t, err)
	g.must(t, "7:b\n", "produce reports -K :")
	g.must(t, `{"value":"no key"}`, "produce reports -i json")
	require.Equal(t, "<-5><7><>", strings.ReplaceAll(g.output(t, "consume reports -e --format <%k>"), "\n", ""))
	w, err := log.NewWorker(ctx, "q", []string{"reports"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	require.Contains(t, g.output(t, "queue cancel q --key=-5 --json"), `"changed": 1`)

	_, err = leat.OpenTopic(ctx, log, "reports", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	raw, err := leat.OpenTopic(ctx, log, "reports", leat.BytesCodec(), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	_, err = raw.Produce(ctx, []byte("text"), "c")
	require.NoError(t, err, "only a table checks its keys")
	require.Empty(t, log.Alerts())
}

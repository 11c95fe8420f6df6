package main

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/wire/tableapi"
	"github.com/leatlog/leat/leattest"
)

// appendEvents appends to a stream of a topic, which it creates with six partitions.
func appendEvents[K any](t *testing.T, log *leat.Log, topic string, keys leat.Codec[K], key K, events ...string) *leat.Streams[K, string] {
	t.Helper()
	streams, err := leat.OpenStreams(t.Context(), log, topic, keys, leat.StringCodec(), leat.TopicConfig{Partitions: 6})
	require.NoError(t, err)
	_, err = streams.Append(t.Context(), key, leat.AnyVersion, events...)
	require.NoError(t, err)
	return streams
}

// history returns the output of stream read without its times, on one line.
func history(stdout string) string {
	var events []string
	for line := range strings.Lines(stdout) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		events = append(events, fields[0]+"="+fields[2])
	}
	return strings.Join(events, " ")
}

// streamOp returns the operation of a request of package tableapi, or "".
func streamOp(req kmsg.Request) tableapi.Op {
	describe, ok := req.(*kmsg.DescribeProducersRequest)
	if !ok {
		return ""
	}
	field, _ := tableapi.Field(&describe.UnknownTags)
	parsed, err := tableapi.ParseRequest(field)
	if err != nil {
		return ""
	}
	return parsed.Op
}

// A page holds one event.
func TestStreamReadAndDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog(t)
		runArgs := inMemory(t, log, leat.WithKafkaLimits(leat.KafkaLimits{FetchBytes: 50}))
		run := func(line string) result { return runArgs(strings.Fields("stream " + line)...) }
		must := func(line string) string {
			r := run(line)
			require.Zero(t, r.status, "%s: %s", line, r.stderr)
			return r.stdout
		}
		appendEvents(t, log, "orders", leat.StringCodec(), "ann", "a", "", "c\x1b\n", deletionText)
		appendEvents(t, log, "orders", leat.StringCodec(), "anna", "other")

		require.Equal(t, "1\t2000-01-01T00:00:00.000Z\tother\n", must("read orders anna"))
		require.Equal(t, `1=a 2= 3="c\x1b\n" 4="(deleted)"`, history(must("read orders ann")))
		require.Equal(t, "2:ann:0 3:ann:3 ", must(`read orders ann --after 1 --limit 2 --format %n:%k:%V\x20`))
		require.Equal(t, "1=other", history(must("read orders 616e6e61 --key-encoding hex")))
		require.Empty(t, must("read orders ann --after 4"))
		require.Regexp(t, `^{"version":1,"deleted":false,"topic":"orders",.*"key":"anna","value":"other","headers":\[\]}\n$`, must("read orders anna --json"))

		require.Contains(t, must("delete orders ann"), "This deletes 4 events, versions 1 to 4.")
		require.Equal(t, "1=a", history(must("read orders ann -n 1")), "only --execute deletes")
		require.Contains(t, must("delete orders ann --execute"), "leat erase")
		require.Equal(t, "5=(deleted)", history(must("read orders ann")))
		require.True(t, parse[printedEvent](t, must("read orders ann --json")).Deleted)
		require.Contains(t, must("delete orders ann"), "already deleted")
		appendEvents(t, log, "orders", leat.StringCodec(), "ann", "again")
		require.Equal(t, "5=(deleted) 6=again", history(must("read orders ann --after 2")))
		require.Equal(t, deletedStream{"orders", 6, 1, true}, parse[deletedStream](t, must("delete orders ann --execute --json")))
		require.Equal(t, "7=(deleted)", history(must("read orders ann")))
		require.Equal(t, "1=other", history(must("read orders anna")))

		require.Zero(t, runArgs("topic", "create", "plain").status)
		require.Zero(t, runArgs(strings.Fields(createAccounts)...).status)
		for line, want := range map[string]result{
			"read orders bob":                    {status: exitNoRow, stderr: `no stream with the key "bob"`},
			"read orders orders --after 3":       {status: exitNoRow, stderr: `no stream with the key "orders"`},
			"delete orders bob --execute":        {status: exitNoRow, stderr: "no stream"},
			"read orders anna --after 2":         {status: exitFailed, stderr: "the stream is at version 1, and has not reached version 2"},
			"read plain ann":                     {status: exitFailed, stderr: "has no event streams"},
			"delete accounts ann --execute":      {status: exitFailed, stderr: "has no event streams"},
			"read missing ann":                   {status: exitFailed, stderr: "UNKNOWN_TOPIC_OR_PARTITION"},
			"read orders ann --after -1":         {status: exitUsage, stderr: "--after must be"},
			"read orders ann --json --format %v": {status: exitUsage, stderr: "mutually exclusive"},
		} {
			got := run(line)
			require.Equal(t, want.status, got.status, line)
			require.Contains(t, got.stderr, want.stderr, line)
			require.Empty(t, got.stdout, line)
		}
	})
}

func TestStreamKeys(t *testing.T) {
	t.Parallel()
	type account struct {
		Tenant string
		ID     uint16
	}
	log := newLog(t)
	in, fail := leatOn(t, leattest.ServeKafka(t, log))
	for i := range 8 {
		events := []string{fmt.Sprint("a", i), fmt.Sprint("b", i)}
		appendEvents(t, log, "numbers", leat.IntCodec[int64](), int64(40+i), events...)
		appendEvents(t, log, "tuples", leat.TupleCodec[account](), account{"acme", uint16(5 + i)}, events...)
		appendEvents(t, log, "texts", leat.StringCodec(), fmt.Sprint("ann,", i), events...)
		appendEvents(t, log, "wallets", leat.StringCodec(), fmt.Sprint("0xa", i), events...)
	}
	for topic, key := range map[string]string{"numbers": "42", "tuples": "acme,7", "texts": "ann,2", "wallets": "0xa2"} {
		require.Equal(t, "1=a2 2=b2", history(in("", "stream", "read", topic, key)), topic)
		require.Equal(t, key, in("", "stream", "read", topic, key, "-n", "1", "--format", "%k"))
		require.Equal(t, "a2\nb2\n", in("", "consume", topic, "--key", key, "--exit-at-end"), topic)
		rowKey := in("", "consume", topic, "--key", key, "-n", "1", "--format", "%k")
		require.Equal(t, "a2\n", in("", "consume", topic, "--key", rowKey, "--exit-at-end"), "the key of one event")
	}
	require.Contains(t, fail(exitUsage, "stream", "read", "numbers", "ann"), `key "ann"`)
	require.Contains(t, fail(exitUsage, "consume", "numbers", "--key", "ann"), `--key "ann"`)
	require.Contains(t, fail(exitUsage, "table", "get", "numbers", "42"), `"leat stream read"`)
	for _, line := range []string{"table put numbers 42 x", "table delete numbers 42", "produce numbers --key 42"} {
		require.Contains(t, fail(exitFailed, strings.Fields(line)...), `"leat stream delete"`, line)
	}
}

func TestStreamWithGap(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	addr := leattest.ServeKafka(t, log)
	in, _ := leatOn(t, addr)
	appendEvents(t, log, "orders", leat.StringCodec(), "ann", "a", "b")
	client, err := kgo.NewClient(kgo.SeedBrokers(addr))
	require.NoError(t, err)
	defer client.Close()
	copied := &kgo.Record{Topic: "orders", Key: streamkey.NewFormat("").Stream([]byte("ann")).Key(4), Value: []byte("d"),
		Headers: []kgo.RecordHeader{{Key: recordbatch.OriginHeader}}} // as by a mirror whose filter has dropped version 3
	require.NoError(t, client.ProduceSync(t.Context(), copied).FirstErr())

	got := leatIn(t, testContext(t), "", "stream", "read", "orders", "ann", "--brokers", addr)
	require.Equal(t, exitFailed, got.status)
	require.Equal(t, "1=a 2=b", history(got.stdout))
	require.Contains(t, got.stderr, "version 3 is missing")
	require.Contains(t, got.stderr, "--after")
	require.Equal(t, "4=d", history(in("", "stream", "read", "orders", "ann", "--after", "3")))
	in("", "stream", "delete", "orders", "ann", "--execute")
	require.Equal(t, "5=(deleted)", history(in("", "stream", "read", "orders", "ann")))
}

func TestStreamAccess(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	root := target{addr, []string{"--user", "root", "--password-file", passwordFile(t, "r00t")}}
	in, fail := leatOn(t, addr)
	for topic, operations := range map[string]string{"readable": "read", "writable": "write", "both": "read,write"} {
		appendEvents(t, log, topic, leat.StringCodec(), "ann", "a")
		root.must(t, "", "acl allow ANONYMOUS "+operations+" topic:"+topic)
	}
	for _, line := range []string{"read writable ann", "delete writable ann", "delete writable ann --execute", "delete readable ann --execute"} {
		stderr := fail(exitFailed, strings.Fields("stream "+line)...)
		require.Contains(t, stderr, "TOPIC_AUTHORIZATION_FAILED", line)
		require.NotContains(t, stderr, "incomplete", line)
	}
	require.Equal(t, "1=a", history(in("", "stream", "read", "readable", "ann")))
	in("", "stream", "delete", "both", "ann", "--execute")
}

func TestStreamInReadOnlyLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	log, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	appendEvents(t, log, "orders", leat.StringCodec(), "ann", "a")
	require.NoError(t, log.Close())
	require.Equal(t, "1=a", history(mustLeat(t, "", "stream", "read", "orders", "ann", "--dir", dir)))
	require.Contains(t, mustLeat(t, "", "stream", "delete", "orders", "ann", "--dir", dir), "This deletes 1 event")

	log, err = leat.Open(t.Context(), leat.Config{Dir: dir, ReadOnly: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	_, fail := leatOn(t, leattest.ServeKafka(t, log))
	require.Contains(t, fail(exitFailed, "stream", "delete", "orders", "ann", "--execute"), "read-only")
}

// The first request completes the deletion, but its response says otherwise. The stream then continues.
func TestStreamDeletionRepeatsRequest(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	streams := appendEvents(t, log, "orders", leat.StringCodec(), "ann", "a")
	proxy := kafkatest.NewProxy(t, leattest.ServeKafka(t, log))
	requests := make(chan struct{}, 10)
	proxy.Rewrite(func(req kmsg.Request, resp kmsg.Response) {
		if streamOp(req) != tableapi.DeleteStream {
			return
		}
		requests <- struct{}{}
		if len(requests) > 1 {
			return
		}
		_, err := streams.Append(t.Context(), "ann", 2, "new")
		assert.NoError(t, err)
		page := tableapi.NewBuilder(0, 0)
		page.SetStreamState(tableapi.StreamState{Unfinished: true})
		page.Finish(resp.(*kmsg.DescribeProducersResponse))
	})
	in, _ := leatOn(t, proxy.Addr())
	in("", "stream", "delete", "orders", "ann", "--execute")
	require.Len(t, requests, 2)
	require.Equal(t, "2=(deleted) 3=new", history(in("", "stream", "read", "orders", "ann")))
}

func TestStreamOnEarlierBroker(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	appendEvents(t, log, "orders", leat.StringCodec(), "ann", "a")
	proxy := kafkatest.NewProxy(t, leattest.ServeKafka(t, log))
	proxy.Rewrite(func(req kmsg.Request, resp kmsg.Response) {
		if streamOp(req).IsOnStream() {
			rejected := []kmsg.DescribeProducersResponseTopicPartition{{ErrorCode: kerr.InvalidRequest.Code}}
			describe := resp.(*kmsg.DescribeProducersResponse)
			describe.UnknownTags = kmsg.Tags{}
			describe.Topics = []kmsg.DescribeProducersResponseTopic{{Partitions: rejected}}
		}
	})
	_, fail := leatOn(t, proxy.Addr())
	require.Contains(t, fail(exitFailed, "stream", "read", "orders", "ann"), "an earlier version of leat")
	require.Contains(t, fail(exitFailed, "stream", "delete", "orders", "ann", "--execute"), "an earlier version of leat")
}

// Each partition has two replicas, so the seed broker lacks some.
func TestStreamInCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		for i := range 12 {
			key := fmt.Sprint("key", i)
			appendEvents(t, c.Node(2), "orders", leat.StringCodec(), key, "a", key)
			require.Equal(t, "1=a 2="+key, history(c.must("", "stream", "read", "orders", key)))
			c.must("", "stream", "delete", "orders", key, "--execute")
			require.Equal(t, "3=(deleted)", history(c.must("", "stream", "read", "orders", key)))
		}
		c.Cut(1, 2)
		c.Cut(1, 3)
		c.Cut(2, 3)
		time.Sleep(3 * time.Second)
		c.fail("stream", "read", "orders", "key0", "--timeout", "3s")
		c.fail("stream", "delete", "orders", "key0", "--execute", "--timeout", "3s")
	})
}

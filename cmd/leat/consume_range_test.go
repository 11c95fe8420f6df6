package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/decodebudget"
	"github.com/leatlog/leat/leattest"
)

// kgo does not report skipping removed records, so consume must not wait for them forever.
func TestConsumeExitsAfterRemovedRecords(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	topic, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
	require.NoError(t, err)
	mustLeat(t, "a=1\nb=\n", "produce", "t", "-K", "=", "--empty-is-null", "--brokers", brokers)
	part, err := topic.Partition(0)
	require.NoError(t, err)
	for range 2 { // the second pass removes the tombstone
		_, err := topic.Compact(t.Context())
		require.NoError(t, err)
	}
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 2, info.HighWatermark)
	require.EqualValues(t, 1, info.Records)
	for _, args := range [][]string{nil, {"--read-committed=false"}, {"--group", "g"}} {
		require.Equal(t, "1\n", mustLeat(t, "", append([]string{"consume", "t", "--exit-at-end", "--brokers", brokers}, args...)...), args)
	}
}

// stalled checks the remaining offsets of p until it has passed its timeout, and returns the error.
func stalled(t *testing.T, p *recordPrinter, client *kgo.Client) error {
	p.timeout = -1
	for ctx := testContext(t); ctx.Err() == nil; {
		atEnd, err := p.isAtEnd(ctx, client)
		if atEnd || err != nil {
			return err
		}
	}
	return context.DeadlineExceeded
}

func TestConsumeWaitsForTheCommitsOfOtherMembers(t *testing.T) {
	t.Parallel()
	onBrokers(t, func(t *testing.T, brokers string) {
		mustLeat(t, "", "topic", "create", "t", "-p", "2", "--brokers", brokers)
		for _, p := range []string{"0", "1"} {
			mustLeat(t, "a\n", "produce", "t", "-p", p, "--brokers", brokers)
		}
		join := func() *kgo.Client {
			c, err := kgo.NewClient(kgo.SeedBrokers(brokers), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
				kgo.HeartbeatInterval(100*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond))
			require.NoError(t, err)
			t.Cleanup(c.Close)
			return c
		}
		other := join()
		for read := 0; read < 2; {
			fetches := other.PollFetches(testContext(t))
			require.NoError(t, fetches.Err())
			read += fetches.NumRecords()
		}
		own := join()
		fetches := own.PollFetches(testContext(t))
		require.NoError(t, fetches.Err())
		theirs := 1 - fetches.Records()[0].Partition

		p := &recordPrinter{config: &consumeConfig{group: "g"}, left: spans{"t": {theirs: {to: 1}}}}
		require.ErrorIs(t, stalled(t, p, own), errOtherMember)
		require.NoError(t, other.CommitRecords(testContext(t), &kgo.Record{Topic: "t", Partition: theirs, LeaderEpoch: -1}))
		require.NoError(t, stalled(t, p, own))
	})
}

// deleteRecords moves the log start offset of partition 0 of topic t.
func deleteRecords(ctx context.Context, brokers string, to int64) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers))
	if err != nil {
		return err
	}
	defer client.Close()
	results, err := kadm.NewClient(client).DeleteRecords(ctx, kadm.Offsets{"t": {0: {Topic: "t", At: to}}})
	return cmp.Or(err, results.Error())
}

func TestConsumeFailsAtRecordsThatAreDeletedWhileItRuns(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{{"--exit-at-end"}, {"--group", "g", "--exit-at-end"}, {"--group", "g", "--count", "1"}} {
		c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
		mustLeat(t, "a\nb\nc\n", "produce", "t", "--brokers", brokers)
		ctx := testContext(t)
		c.ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			c.DropControl()
			c.SleepControl(func() { assert.NoError(t, deleteRecords(ctx, brokers, 2)) })
			return nil, nil, false
		})
		_, fail := leatOn(t, brokers)
		require.Contains(t, fail(exitFailed, append([]string{"consume", "t"}, flags...)...), `topic "t" partition 0 no longer has the next offset to print`)
	}
}

func TestConsumeFailsAtDeletedStartOffset(t *testing.T) {
	t.Parallel()
	_, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	mustLeat(t, "a\nb\nc\n", "produce", "t", "--brokers", brokers)
	require.NoError(t, deleteRecords(testContext(t), brokers, 2))
	in, fail := leatOn(t, brokers)
	for _, group := range []string{"", "g"} {
		require.Contains(t, fail(exitFailed, "consume", "t", "--group", group, "--offset", "1", "--exit-at-end"), "offsets [1, 2) were deleted")
		require.Equal(t, "c\n", in("", "consume", "t", "--group", group, "--offset", "2", "--exit-at-end"))
	}
	require.Empty(t, in("", "consume", "t", "--group", "g", "--offset", "1", "--exit-at-end"), "the committed offset takes precedence")
}

// Records past the end are neither printed nor committed, so the next consumer gets them.
func TestConsumeCommitsOnlyPrintedRecords(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, newLog(t))
	mustLeat(t, "", "topic", "create", "t", "-p", "2", "--brokers", brokers)
	mustLeat(t, "a\nb\n", "produce", "t", "-p", "0", "--brokers", brokers)
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll())
	require.NoError(t, err)
	defer client.CloseAllowingRebalance()
	var out bytes.Buffer
	c := &consumeConfig{group: "g", output: "raw"}
	write, err := new(app).recordWriter(c, new(recordDecoder))
	require.NoError(t, err)
	ctx, stop := context.WithCancel(testContext(t))
	defer stop()
	writeAndStop := func(w *bufio.Writer, r *kgo.Record) error { stop(); return write(w, r) } // the rest of the poll is still handled
	p := recordPrinter{config: c, write: writeAndStop, out: bufio.NewWriter(&out), bar: &progress{}, budget: decodebudget.New(0), timeout: time.Minute,
		left: spans{"t": {0: {from: 0, to: 1}, 1: {from: 0, to: 1}}}} // the end offsets before b was produced
	require.ErrorIs(t, p.run(ctx, client), context.Canceled)
	require.NoError(t, client.CommitMarkedOffsets(testContext(t)))
	client.CloseAllowingRebalance() // leaves the group
	require.Equal(t, "a\n", out.String())
	require.Equal(t, "b\n", mustLeat(t, "", "consume", "t", "--group", "g", "--exit-at-end", "--brokers", brokers))
}

// kgo retries a storage error forever, and a corrupt batch without another replica never recovers.
func TestConsumeFailsAtALastingStorageError(t *testing.T) {
	t.Parallel()
	c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	c.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		resp, p := r.ResponseKind().(*kmsg.FetchResponse), kmsg.NewFetchResponseTopicPartition()
		p.ErrorCode = kerr.KafkaStorageError.Code
		resp.Topics = []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{p}}}
		return resp, nil, true
	})
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers))
	require.NoError(t, err)
	defer client.Close()
	p := recordPrinter{config: new(consumeConfig), timeout: -1, left: spans{"t": {0: {to: 1}}}}
	for range 2 {
		require.NoError(t, p.skipRemoved(testContext(t), client), "another replica may take over")
	}
	sp := p.left["t"][0]
	sp.emptySince = sp.emptySince.Add(-2 * storageOutageMin)
	p.left["t"][0] = sp
	require.ErrorContains(t, p.skipRemoved(testContext(t), client), "storage error")
}

func TestConsumeContinuesAfterEviction(t *testing.T) {
	ended := func(cause error) error { return fetchError(kgo.NewErrFetch(&kgo.ErrGroupSession{Err: cause})) }
	require.NoError(t, ended(os.ErrDeadlineExceeded), "a hung coordinator")
	for _, cause := range []error{kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.FencedMemberEpoch} {
		require.NoError(t, ended(cause))
	}
	require.ErrorIs(t, ended(kerr.GroupAuthorizationFailed), kerr.GroupAuthorizationFailed)
}

func TestConsumeTailInGroupIgnoresRecordsDuringTheJoin(t *testing.T) {
	t.Parallel()
	c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	mustLeat(t, "a\nb\nc\n", "produce", "t", "--brokers", brokers)
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers), kgo.DefaultProduceTopic("t"))
	require.NoError(t, err)
	defer client.Close()
	ctx := testContext(t)
	c.ControlKey(kmsg.JoinGroup.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.DropControl()
		c.SleepControl(func() { assert.NoError(t, client.ProduceSync(ctx, kgo.StringRecord("d")).FirstErr()) })
		return nil, nil, false
	})
	require.Equal(t, "b\nc\n", mustLeat(t, "", "consume", "t", "--group", "g", "--offset", "-2", "--exit-at-end", "--brokers", brokers))
}

func TestConsumeFailsAtRecordsThatItsGroupHasMissed(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	topic, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	mustLeat(t, "a\nb\nc\n", "produce", "t", "--brokers", brokers)
	require.NoError(t, log.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 1))
	_, fail := leatOn(t, brokers)
	require.Contains(t, fail(exitFailed, "consume", "t", "--group", "g", "--exit-at-end"), `offsets [0, 1) were deleted before group "g" read them`)
	_, err = log.ResetGroupOffsets(t.Context(), "g", leat.Earliest, "t")
	require.NoError(t, err)
	require.Equal(t, "b\nc\n", mustLeat(t, "", "consume", "t", "--group", "g", "--offset", "-1", "--exit-at-end", "--brokers", brokers))
}

func TestConsumeFailsIfInterruptedBeforeTheEnd(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]result{"--follow": {}, "--exit-at-end": {status: exitFailed, stderr: "leat consume: interrupted\n"}} {
		c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
		mustLeat(t, "a\n", "produce", "t", "--brokers", brokers)
		ctx, interrupt := context.WithCancel(testContext(t))
		c.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			interrupt()
			return r.ResponseKind(), nil, true
		})
		require.Equal(t, want, leatIn(t, ctx, "", "consume", "t", flag, "--brokers", brokers), flag)
	}
}

func TestInterruptedConsumeReportsAFailedCommit(t *testing.T) {
	t.Parallel()
	c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	for range 3 { // a fetch each
		mustLeat(t, strings.Repeat("a", 700_000)+"\n", "produce", "t", "--brokers", brokers)
	}
	ctx, interrupt := context.WithCancel(testContext(t))
	c.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if topics := r.(*kmsg.FetchRequest).Topics; len(topics) > 0 && topics[0].Partitions[0].FetchOffset == 0 {
			return nil, nil, false
		}
		interrupt()
		return r.ResponseKind(), nil, true
	})
	c.ControlKey(kmsg.OffsetCommit.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if r.(*kmsg.OffsetCommitRequest).Topics[0].Partitions[0].Offset == 0 { // the start offset
			return nil, nil, false
		}
		return nil, context.Canceled, true // closes the connection
	})
	got := leatIn(t, ctx, "", "consume", "t", "--group", "g", "--exit-at-end", "--timeout", "3s", "--brokers", brokers)
	require.Contains(t, got.stderr, `committing offsets of group "g"`)
}

package table

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// gapAlerts returns the alerts of all nodes about deleted records.
func (x *tableFixture) gapAlerts() string {
	var all []string
	for n := range 3 {
		all = append(all, fixture.Server(x.node(n)).Alerts()...)
	}
	return strings.Join(slices.DeleteFunc(all, func(alert string) bool { return !strings.Contains(alert, "deleted before") }), "\n")
}

func TestGapRaisesAlertUntilGroupIsReset(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{})
		x.requireKeys(0, "idle", -1)
		x.produceKeys("a")
		x.requireKeys(0, "g", -1, "a")
		x.produceKeys("b", "c")
		require.Empty(t, x.gapAlerts())

		x.deleteRecords(2)
		require.Contains(t, x.gapAlerts(), `topic "t" partition 0: offsets [1, 2) were deleted before group "g" read them`)
		require.Contains(t, x.gapAlerts(), `offsets [0, 2) were deleted before group "idle"`)
		_, err := x.node(0).ResetGroupOffsets(x.ctx, "g", leat.Earliest)
		require.NoError(t, err)
		require.NoError(t, x.node(0).DeleteGroup(x.ctx, "idle"))
		require.Empty(t, x.gapAlerts())
	})
}

func TestGapRaisesNoAlertWhileGroupReadsOtherTopics(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{})
		fixture.CreateTopic(t, x.node(0), "other", leat.TopicConfig{})
		x.requireKeys(0, "g", -1)
		member, err := x.node(0).JoinGroup(x.ctx, "g", []string{"other"})
		require.NoError(t, err)
		x.produceKeys("a")
		x.deleteRecords(1)
		require.Empty(t, x.gapAlerts())
		require.NoError(t, member.Close())
	})
}

func TestGapIsLoggedOnceBeforeKafkaClientSkipsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logs fixture.LogBuffer
		logger := leattest.WithConfig(func(c *leat.Config) { c.Logger = slog.New(slog.NewTextHandler(&logs, nil)) })
		x := &tableFixture{t: t, ctx: t.Context(), log: leattest.New(t, logger)}
		x.createTopic(leat.TopicConfig{})
		x.requireKeys(0, "g", -1)
		x.produceKeys("a", "b")
		x.deleteRecords(1)

		addr, dial := leattest.ServeKafkaInMemory(t, x.log)
		atCommit := map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().At(0)}}
		client := kafkatest.Client(t, addr, kgo.Dialer(dial), kgo.ConsumePartitions(atCommit), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		require.Error(t, client.PollFetches(x.ctx).Err())
		const warning = `msg="records were deleted before a group committed them" group=g topic=t partition=0 from=0 to=1`
		require.Equal(t, 1, logs.Count(warning))
		require.NotEmpty(t, x.gapAlerts())
		require.Equal(t, 1, logs.Count(warning))
	})
}

func TestStoppedGroupSkipsNothingInAddedPartition(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{})
		x.produceKeys("a")
		x.requireKeys(0, "early", -1, "a")
		x.requireKeys(0, "late", -1, "a")
		require.NoError(t, x.node(0).AddPartitions(x.ctx, "t", 2))
		fixture.ProduceEach(t, x.node(0), "t", 1, "1", "2")
		x.restart(0)
		time.Sleep(10 * time.Second)
		keys, err := x.processKeys(1, "early", -1, leat.StartAt(leat.Latest))
		require.NoError(t, err)
		require.Equal(t, []string{"1", "2"}, keys)

		require.NoError(t, fixture.Partition(t, x.node(0), "t", 1).DeleteRecords(x.ctx, 1))
		time.Sleep(time.Second)
		for n := range 3 {
			_, err = x.processKeys(n, "late", -1)
			require.ErrorAs(t, err, new(*leat.OffsetOutOfRangeError))
		}
		require.Contains(t, x.gapAlerts(), `partition 1: offsets [0, 1) were deleted before group "late"`)
		_, err = x.node(0).ResetGroupOffsets(x.ctx, "late", leat.Latest)
		require.NoError(t, err)
		x.requireKeys(0, "late", -1)

		// A group that began after the deletion has missed nothing, even if it has no offset in that partition yet.
		require.NoError(t, x.node(0).SetGroupOffsets(x.ctx, "new", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
		x.requireKeys(0, "new", -1, "2")
		require.Empty(t, x.gapAlerts())
	})
}

func TestDeletedMarkerIsNoGap(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{})
		client := x.transactional()
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			require.NoError(t, client.BeginTransaction())
			require.NoError(t, client.ProduceSync(x.ctx, &kgo.Record{Topic: "t", Key: []byte("a")}).FirstErr())
			require.NoError(t, client.EndTransaction(x.ctx, end))
		}
		time.Sleep(time.Second)
		groups := []string{"g0", "g1", "g2"}
		for _, group := range groups { // after the record, as Kafka's clients commit
			require.NoError(t, x.node(0).SetGroupOffsets(x.ctx, group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
		}
		x.deleteRecords(2)
		x.deleteRecords(4)
		require.Empty(t, x.gapAlerts())
		x.requireKeys(0, "g0", -1)
		for n := range 3 {
			x.restart(n)
		}
		time.Sleep(10 * time.Second)

		x.produceKeys("b")
		for n, group := range groups {
			x.requireKeys(n, group, -1, "b")
			_, err := x.consumeKeys(fixture.NewConsumer(t, x.node(n), leat.Assign("t"), leat.StartAt(leat.AtOffset(0))))
			require.ErrorIs(t, err, leat.ErrOffsetOutOfRange)
		}
		reader := x.transactional()
		reader.AddConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: kgo.NoResetOffset().At(1)}})
		fetches := reader.PollFetches(x.ctx)
		require.NoError(t, fetches.Err())
		require.Equal(t, "b", string(fetches.Records()[0].Key))
	})
}

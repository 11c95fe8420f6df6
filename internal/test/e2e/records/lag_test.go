package records

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/replication/replicationtest"
)

// lagCases has the lag at each position of the topics that fillLagTopics creates.
var lagCases = map[string][]int64{
	// a, b, commit marker, aborted, aborted, abort marker, c, commit marker, aborted, abort marker
	"transactions": {3, 2, 1, 1, 1, 1, 1, 0, 0, 0, 0},
	// a batch that has lost all but its second record, and two holes
	"compacted": {1, 1, 0, 0, 0, 0},
	// two deleted offsets, and c
	"deleted": {1, 1, 1, 0},
}

func fillLagTopics(t *testing.T, l *leat.Log, replicas int, connect ...kgo.Opt) {
	ctx, cfg := t.Context(), leat.TopicConfig{Partitions: 1, ReplicationFactor: replicas}
	fixture.CreateTopic(t, l, "transactions", cfg)
	client, err := kgo.NewClient(append(connect, kgo.TransactionalID("id"), kgo.DefaultProduceTopic("transactions"))...)
	require.NoError(t, err)
	defer client.Close()
	for i, records := range []int{2, 2, 1, 1} {
		require.NoError(t, client.BeginTransaction())
		var batch []*kgo.Record
		for range records {
			batch = append(batch, kgo.StringRecord("v"))
		}
		require.NoError(t, client.ProduceSync(ctx, batch...).FirstErr())
		require.NoError(t, client.EndTransaction(ctx, i%2 == 0))
	}

	fixture.CreateTopic(t, l, "deleted", cfg)
	fixture.Produce(t, l, "deleted", 0, "a", "b", "c")
	require.NoError(t, fixture.Partition(t, l, "deleted", 0).DeleteRecords(ctx, 2))

	cfg.CleanupPolicy, cfg.DeleteRetention = leat.Compact, leat.AtOnce
	fixture.CreateTopic(t, l, "compacted", cfg)
	p, err := l.NewProducer()
	require.NoError(t, err)
	record := func(key string, value []byte) leat.Record {
		return leat.Record{Topic: "compacted", Key: []byte(key), Value: value}
	}
	require.NoError(t, fixture.OnlyError(p.ProduceSync(ctx, record("a", []byte("v")), record("b", []byte("v")), record("c", []byte("v")))))
	require.NoError(t, fixture.OnlyError(p.ProduceSync(ctx, record("a", nil), record("c", nil))))
	for range 2 {
		require.NoError(t, fixture.OnlyError(l.Erase(ctx, nil))) // Compact would leave the records that are in the Raft log
		time.Sleep(time.Second)
	}
}

func checkLag(t *testing.T, logs map[string]*leat.Log, connect ...kgo.Opt) {
	ctx := t.Context()
	client, err := kgo.NewClient(connect...)
	require.NoError(t, err)
	defer client.Close()
	for topic, lags := range lagCases {
		tp, leader := leat.TopicPartition{Topic: topic}, int32(-2) // the client finds the leader
		start := int64(fixture.Bounds(t, fixture.Topic(t, logs["dialed"], topic), 0)[0])
		var positions []adminclient.Unread
		for at, want := range lags {
			positions = append(positions, adminclient.Unread{TopicPartition: base.TopicPartition(tp), Leader: leader, Committed: int64(at), Start: start, End: int64(len(lags) - 1)})
			require.NoError(t, logs["dialed"].SetGroupOffsets(ctx, topic, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: leat.Offset(at)}}))
			for name, l := range logs {
				got, err := l.GroupLag(ctx, topic)
				require.NoError(t, err)
				assert.Equal(t, want, got[0].Lag, "GroupLag, %s, %s at %d", name, topic, at)

				c := fixture.NewConsumer(t, l, leat.Assign(topic))
				require.NoError(t, c.Seek(tp, leat.Offset(at)))
				synctest.Wait()
				assert.Equal(t, want+max(0, start-int64(at)), c.Lag()[tp], "Consumer.Lag, %s, %s at %d", name, topic, at)
				require.NoError(t, c.Close())
			}
		}
		counted := adminclient.CountLags(ctx, client, positions)
		for at, want := range lags {
			assert.Equal(t, want, counted.Of(positions[at]), "listener, %s at %d", topic, at)
		}

		queue := "queue-" + topic
		w, err := logs["dialed"].NewWorker(ctx, queue, []string{topic})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		for name, l := range logs {
			info, err := l.DescribeQueue(ctx, queue)
			require.NoError(t, err)
			assert.Equal(t, lags[start], info.Ready, "queue, %s, %s", name, topic)
		}
	}
}

func checkMirrorLag(t *testing.T, source *leat.Log) {
	target := fixture.Open(t, leat.Config{AutoCreateTopics: true})
	m, err := mirror.New(mirror.Local(source), mirror.Local(fixture.Server(target)), mirror.Config{Name: "m", Logger: slog.New(slog.DiscardHandler),
		Topics: map[string]string{"transactions": "transactions", "compacted": "compacted"}})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()
	assert.NoError(t, m.Flush(ctx))
	assert.Zero(t, m.Status().Lag(), "mirror")
	cancel()
	require.NoError(t, <-ended)
}

func TestLagCountsOnlyRecords(t *testing.T) {
	connect := func(dial func(context.Context, string, string) (net.Conn, error), addrs ...string) []kgo.Opt {
		return []kgo.Opt{kgo.SeedBrokers(addrs...), kgo.Dialer(dial)}
	}
	t.Run("standalone", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			l := leattest.New(t)
			addr, dial := leattest.ServeKafkaInMemory(t, l)
			fillLagTopics(t, l, 1, connect(dial, addr)...)
			checkLag(t, map[string]*leat.Log{"embedded": l, "dialed": leattest.Dial(t, l)}, connect(dial, addr)...)
			checkMirrorLag(t, l)
		})
	})
	t.Run("cluster", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := replicationtest.NewCluster(t, 3)
			fillLagTopics(t, c.Node(1), 2, connect(c.Dial, c.ClientAddrs()...)...) // a leader, a follower and a node without a replica
			logs := map[string]*leat.Log{"dialed": c.DialLog()}
			for id := 1; id <= 3; id++ {
				logs[fmt.Sprint("node ", id)] = c.Node(id)
			}
			checkLag(t, logs, connect(c.Dial, c.ClientAddrs()...)...)
		})
	})
}

// A running member commits past offsets that it will never deliver, so that their deletion is no loss.
func TestIdleMemberCommitsPastEmptyOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, tp := fixture.Open(t, leat.Config{}), leat.TopicPartition{Topic: "t"}
		topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		fixture.Produce(t, l, "t", 0, "a")
		require.NoError(t, l.SetGroupOffsets(t.Context(), "skips", map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {}}))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 2)
		process := func(group string, opts ...leat.GroupOption) {
			ended <- l.Process(ctx, group, []string{"t"}, func(*leat.Tx, leat.Record) error { return nil }, opts...)
		}
		go process("reads")
		time.Sleep(10 * time.Second)
		inTransaction(t, l, topic, 7, 0, "aborted")
		endTransaction(t, l, topic, 7, false)
		time.Sleep(10 * time.Second)
		require.NoError(t, fixture.Partition(t, l, "t", 0).DeleteRecords(ctx, 3))
		go process("skips", leat.WithResetPolicy(leat.ResetEarliest))
		time.Sleep(10 * time.Second)
		for _, group := range []string{"reads", "skips"} {
			lags, err := l.GroupLag(ctx, group)
			require.NoError(t, err)
			assert.EqualValues(t, 3, lags[0].Committed, group)
		}
		cancel()
		require.ErrorIs(t, <-ended, context.Canceled)
		require.ErrorIs(t, <-ended, context.Canceled)
	})
}

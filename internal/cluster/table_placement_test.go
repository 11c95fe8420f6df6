package cluster_test

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Replicas still apply a misplaced key that a leader of an earlier version proposes. Every node, with or
// without a replica, deletes that row and rejects a new one.
func TestMisplacedRowsOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 3), kafkatest.Context(t)
		topic, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 2, ReplicationFactor: 2, CleanupPolicy: leat.Compact, Table: true})
		require.NoError(t, err)
		require.NoError(t, c.at(1).AlterTopic(ctx, engine.TopicID(topic.ID()), func(s engine.Settings) (engine.Settings, error) {
			s.Properties = maps.Clone(s.Properties)
			s.Properties[topicconfig.PlacedProperty] = "false" // as in a table of an earlier version
			return s, nil
		}))
		key := []byte("a")
		wrong := 1 - recordbatch.KeyPartition(key, 2)
		batch := batchtest.New(t, recordbatch.FinishOptions{ProducerID: -1}, func(b *recordbatch.Builder) error { return b.Append(1, key, key, nil) })
		h, err := recordbatch.ParseHeader(batch)
		require.NoError(t, err)
		for id := 1; id <= c.Len(); id++ {
			for stored := false; !stored; time.Sleep(10 * time.Millisecond) { // the leader may change
				require.NoError(t, ctx.Err())
				leader := c.Leader("t", wrong)
				a := &engine.Append{Append: storetype.Append{Batch: batch, Header: h}, To: c.partition(leader, "t", wrong)}
				require.NoError(t, c.at(leader).Append([]*engine.Append{a}, storetype.AppendHooks{}))
				a.Finish()
				stored = a.Err == nil
			}

			l := c.Node(id)
			table, err := l.Table(ctx, "t")
			require.NoError(t, err)
			require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Delete(table, key) }))
			found, err := firstRecord(table.Scan(ctx, leat.KeyRange{}))
			require.NoError(t, err)
			require.False(t, found, "node %d", id)

			p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
			require.NoError(t, err)
			_, err = p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: wrong, Key: key, Value: key})
			require.ErrorIs(t, err, leat.ErrInvalidRecord)
		}
		cl := c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		require.ErrorIs(t, cl.ProduceSync(ctx, &kgo.Record{Topic: "t", Partition: wrong, Key: key, Value: key}).FirstErr(), kerr.InvalidRecord)
	})
}

// A table is compacted on every node, although only the node that created it has that default.
func TestTablePolicyOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			if node == 1 {
				cfg.TopicDefaults.CleanupPolicy = leat.Compact
			}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Table: true})
		require.NoError(t, err)
		topic, err := c.Node(2).Topic(t.Context(), "t")
		require.NoError(t, err)
		require.Equal(t, leat.Compact, topic.Config().CleanupPolicy)
	})
}

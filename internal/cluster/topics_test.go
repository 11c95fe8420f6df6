package cluster_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
)

// All nodes change topics concurrently.
func TestTopicsFromAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		ctx := t.Context()
		for round := range 3 {
			// One node creates the topic; the others learn that it exists and can use it.
			for _, err := range onAll(c, func(_ int, l *leat.Log) error {
				if _, err := l.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 2}); err != nil && !errors.Is(err, leat.ErrTopicExists) {
					return err
				}
				_, err := l.Topic(ctx, "t")
				return err
			}) {
				require.NoError(t, err)
			}
			// Changes of different properties do not undo each other.
			for _, err := range onAll(c, func(i int, l *leat.Log) error {
				return l.AlterTopic(ctx, "t", func(cfg *leat.TopicConfig) {
					switch i {
					case 0:
						cfg.Retention = time.Hour
					case 1:
						cfg.RetentionBytes = 1 << 20
					case 2:
						cfg.MaxMessageBytes = 4096
					}
				})
			}) {
				require.NoError(t, err)
			}
			l := c.Node(round + 1)
			topic, err := l.Topic(ctx, "t")
			require.NoError(t, err)
			cfg := topic.Config()
			require.Equal(t, time.Hour, cfg.Retention)
			require.EqualValues(t, 1<<20, cfg.RetentionBytes)
			require.EqualValues(t, 4096, cfg.MaxMessageBytes)
			require.NoError(t, l.AddPartitions(ctx, "t", 4))
			// Each node produces to each partition, and the old topic's records never appear.
			for _, err := range onAll(c, func(i int, l *leat.Log) error {
				p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
				if err != nil {
					return err
				}
				for n := range int32(4) {
					if _, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: n, Value: fmt.Append(nil, round, i)}); err != nil {
						return err
					}
				}
				return p.Close()
			}) {
				require.NoError(t, err)
			}
			for id := 1; id <= c.Len(); id++ {
				for _, r := range readAll(t, c.Node(id), "t", 12) {
					require.Equal(t, fmt.Sprint(round), string(r.Value[:1]), "node %d", id)
				}
			}
			// Exactly one node deletes the topic.
			deleted := 0
			for _, err := range onAll(c, func(_ int, l *leat.Log) error { return l.DeleteTopic(ctx, "t") }) {
				if err == nil {
					deleted++
				}
			}
			require.Equal(t, 1, deleted)
		}
	})
}

// A metadata change made through one node is immediately visible on all others.
func TestMetadataChangeIsVisibleOnAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		for id := 1; id <= c.Len(); id++ {
			l, name := c.Node(id), fmt.Sprintf("t%d", id)
			seen := func(what string, ok func(*leat.Topic) bool) {
				t.Helper()
				for other := 1; other <= c.Len(); other++ {
					topic, err := c.Node(other).Topic(t.Context(), name)
					if ok == nil {
						require.ErrorIs(t, err, leat.ErrUnknownTopic, "node %d: %s", other, what)
						continue
					}
					require.NoError(t, err, "node %d: %s", other, what)
					require.True(t, ok(topic), "node %d: %s", other, what)
				}
			}
			_, err := l.CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: 2})
			require.NoError(t, err)
			seen("created", func(*leat.Topic) bool { return true })
			for round := range 20 {
				want := time.Duration(round+1) * time.Hour
				require.NoError(t, l.AlterTopic(t.Context(), name, func(cfg *leat.TopicConfig) { cfg.Retention = want }))
				seen("altered", func(other *leat.Topic) bool { return other.Config().Retention == want })
			}
			require.NoError(t, l.AddPartitions(t.Context(), name, 3))
			seen("partitions added", func(other *leat.Topic) bool { return other.NumPartitions() == 3 })
			require.NoError(t, l.DeleteTopic(t.Context(), name))
			seen("deleted", nil)
		}
	})
}

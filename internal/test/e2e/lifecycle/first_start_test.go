package lifecycle

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A node is down when its replicas are created, and returns after another of their first members has been removed.
func TestReplicaStartsAfterInitialMemberWasRemoved(t *testing.T) {
	for name, nodes := range map[string]struct{ late, removed int }{
		"founder, after a joined node": {3, 4},
		"joined node, after a founder": {4, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) { cfg.Logger = nil }))
				c.AddNode()
				c.AddNode()
				time.Sleep(10 * time.Second)
				c.Kill(nodes.late)
				topic := fixture.CreateTopic(t, c.Node(1), "t", leat.TopicConfig{Partitions: 5})
				infos, err := topic.PartitionInfos(t.Context())
				require.NoError(t, err)
				infos = slices.DeleteFunc(infos, func(p leat.PartitionInfo) bool {
					return !slices.Contains(p.Replicas, uint64(nodes.late)) || !slices.Contains(p.Replicas, uint64(nodes.removed))
				})
				require.NotEmpty(t, infos)
				c.RemoveNode(nodes.removed)
				c.Start(nodes.late)
				for _, p := range infos {
					fixture.Produce(t, c.Node(1), "t", p.Partition, "x")
					require.Eventually(t, func() bool {
						stored, err := fixture.Topic(t, c.Node(nodes.late), "t").StoredPartitionInfos(t.Context())
						return err == nil && slices.ContainsFunc(stored, func(s leat.PartitionInfo) bool { return s.Partition == p.Partition && s.Bytes > 0 })
					}, time.Minute, time.Second, "partition %d", p.Partition)
				}
			})
		})
	}
}

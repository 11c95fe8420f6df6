package sick

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// Replicas are copied a few at a time, so each case has many short backlogs in a row.
func TestCopyingReplicasMakesNoNodeSick(t *testing.T) {
	const partitions = 40
	for name, test := range map[string]struct {
		factor int
		change func(*cluster)
	}{
		"higher replication factor": {1, func(c *cluster) { require.NoError(c.t, c.Node(1).SetDefaultReplicationFactor(c.ctx, 3)) }},
		"added node":                {3, func(c *cluster) { c.AddNode() }},
		"replaced disk":             {3, func(c *cluster) { c.Wipe(3); c.Start(3) }},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				_, err := c.Node(1).CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: partitions, Spread: true})
				require.NoError(t, err)
				for partition := range int32(partitions) {
					fixture.Produce(t, c.Node(1), "spread", partition, "x")
				}
				test.change(c)
				for range 160 {
					require.NotContains(t, c.alerts(1), "is sick")
					time.Sleep(250 * time.Millisecond)
				}
			}, func(c *leat.ClusterConfig) { c.ShardsPerFactor, c.ReplicationFactor = partitions, test.factor })
		})
	}
}

package degraded

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

func (c *cluster) staysHealthy(d time.Duration) {
	for began := time.Now(); time.Since(began) < d; time.Sleep(250 * time.Millisecond) {
		require.NotContains(c.t, c.alerts(1), "is sick")
	}
}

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
			testenv.GateRuns(t, "replaced disk")
			run(t, func(t *testing.T, c *cluster) {
				_, err := c.Node(1).CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: partitions, Spread: true})
				require.NoError(t, err)
				for partition := range int32(partitions) {
					fixture.Produce(t, c.Node(1), "spread", partition, "x")
				}
				test.change(c)
				c.staysHealthy(30 * time.Second)
			}, func(c *replication.Config) { c.ShardsPerFactor, c.ReplicationFactor = partitions, test.factor })
		})
	}
}

// The storage and the network of all nodes stand still, as during the maintenance of a shared host.
func TestStallOfAllNodesMakesNoNodeSick(t *testing.T) {
	for _, stall := range []time.Duration{3 * time.Second, 20 * time.Second} {
		t.Run(stall.String(), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				for range 3 { // a leader that fails three times counts as flapping
					c.Partition([]int{1}, []int{2}, []int{3})
					for node := 1; node <= 3; node++ {
						c.SlowDisk(node, stall)
					}
					time.Sleep(stall)
					c.Heal()
					for node := 1; node <= 3; node++ {
						c.RepairDisk(node)
					}
					c.staysHealthy(15 * time.Second)
					c.update(c.second)
				}
			})
		})
	}
}

// To processes that were suspended together, the time seems to jump.
func TestPauseOfAllNodesFencesNoNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock fakeclock.Shifted
		logs := new(fixture.LogBuffer)
		c := &cluster{t: t, Cluster: replicationtest.NewCluster(t, 3, leattest.WithClock(&clock), leattest.WithConfig(func(c *leat.Config) {
			c.Logger = slog.New(slog.NewTextHandler(logs, nil))
		}))}
		for _, pause := range []time.Duration{10 * time.Second, time.Minute, time.Hour} {
			c.staysHealthy(5*time.Second + 300*time.Millisecond) // each pause begins at another time between two heartbeats
			clock.Shift(pause)
		}
		c.staysHealthy(15 * time.Second)
		require.NotContains(t, logs.String(), "node fenced")
	})
}

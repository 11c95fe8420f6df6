package degraded

import (
	"context"
	"crypto/rand"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// One node leads both shards, so their transfers share a link, on which a frame takes longer than the transport's timeout.
func TestDrainCrossesAThinLink(t *testing.T) {
	const bytesPerSecond, recordBytes, records = 8000, 100_000, 6
	for name, logEntries := range map[string]int{"Raft log": 0, "snapshots": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := replicationtest.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
					cfg.Logger, seam.Of(cfg).RaftLogEntries = slog.New(slog.DiscardHandler), logEntries
					cfg.Cluster = &replication.Config{DisableBalancing: true}
				}))
				fixture.CreateTopic(t, c.Node(1), "t", leat.TopicConfig{Partitions: 4, Spread: true})
				time.Sleep(10 * time.Second)
				led, value := make(map[int][]int32), make([]byte, recordBytes)
				for partition := range int32(4) {
					leader := c.Leader("t", partition)
					if led[leader] = append(led[leader], partition); len(led[leader]) < 2 {
						continue
					}
					for i := range 2 * records {
						rand.Read(value)
						fixture.Produce(t, c.Node(leader), "t", led[leader][i%2], string(value))
					}
					added := c.AddNode()
					time.Sleep(30 * time.Second)
					c.Slow(leader, added, replicationtest.Link{BytesPerSecond: bytesPerSecond})
					const transferTime = 2 * records * recordBytes / bytesPerSecond * time.Second
					ctx, cancel := context.WithTimeout(t.Context(), 2*transferTime)
					defer cancel()
					began := time.Now()
					require.NoError(t, c.Node(leader).DrainNode(ctx, uint64(leader%3+1)))
					t.Logf("drained after %v; the records take %v", time.Since(began), transferTime)
					return
				}
				t.Fatal("no node leads two shards")
			})
		})
	}
}

// The record takes longer to reach its leader than the leader may take to store it.
func TestForwardedRecordCrossesAThinLink(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		leader, second, _ := c.roles("rows")
		c.create("t", leat.TopicConfig{})
		require.Equal(t, leader, c.Leader("t", 0))
		c.Slow(leader, second, replicationtest.Link{BytesPerSecond: 150_000})
		value, began := make([]byte, 900_000), time.Now()
		rand.Read(value)
		fixture.Produce(t, c.Node(second), "t", 0, string(value))
		require.Less(t, time.Since(began), 10*time.Second)
	})
}

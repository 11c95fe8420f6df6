package topic

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// The program opens its topics on every node at every stage of the conversion.
func TestConversionToClusterRaisesNoAlert(t *testing.T) {
	for name, tc := range map[string]struct{ seeds, factor int }{"three seeds": {3, 0}, "joins": {1, 0}, "joins with a configured factor": {1, 3}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				declare := func(l *leat.Log) {
					require.NoError(t, fixture.OnlyError(leat.OpenTopic(ctx, l, "events", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})))
					require.NoError(t, fixture.OnlyError(leat.OpenTable(ctx, l, "rows", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})))
				}
				var logged fixture.LogBuffer
				c := replicationtest.NewCluster(t, tc.seeds, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
					if node == 1 {
						alone := *cfg
						alone.Cluster = nil
						l, err := leat.Open(ctx, alone)
						require.NoError(t, err)
						declare(l)
						require.NoError(t, l.Close())
					}
					cfg.Cluster = &replication.Config{ReplicationFactor: tc.factor, ShardsPerFactor: 2}
					cfg.Logger = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
				}))
				for range 200 {
					for node := 1; node <= c.Len(); node++ {
						declare(c.Node(node))
						require.Empty(t, c.Node(node).Alerts(), "node %d", node)
					}
					if c.Len() < 3 {
						c.AddNode()
					}
					time.Sleep(50 * time.Millisecond)
				}
				require.Equal(t, 3, fixture.Topic(t, c.Node(1), "events").Config().ReplicationFactor)
				for line := range strings.Lines(logged.String()) {
					require.Contains(t, line, "the seeds name no other node", "only the seeds of a node that began alone need a change")
				}
			})
		})
	}
}

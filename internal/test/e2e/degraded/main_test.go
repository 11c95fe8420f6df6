package degraded

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// hung is a delay that outlasts every test. Unlike HangDisk, it cannot stop the virtual clock.
const hung = time.Hour

// cluster has three nodes, the table "rows" and the topic "in".
type cluster struct {
	*replicationtest.Cluster
	t     *testing.T
	ctx   context.Context // ends before the nodes close
	tasks sync.WaitGroup
	// leader is the preferred leader of both topics.
	leader, second, third int
	cutOff                int // a node that may lose its group coordinator
}

func run(t *testing.T, test func(t *testing.T, c *cluster), configure ...func(*replication.Config)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		c := &cluster{t: t, ctx: ctx, Cluster: replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(node int, c *leat.Config) {
			c.Logger, c.Cluster, c.Groups.OffsetsPartitions = slog.New(slog.DiscardHandler), &replication.Config{NodeID: uint64(node)}, 1
			for _, change := range configure {
				change(replication.ConfigOf(c.Cluster))
			}
		}))}
		defer c.tasks.Wait()
		defer cancel()
		c.SlowAll(replicationtest.Link{Latency: 500 * time.Microsecond})
		for name, cfg := range map[string]leat.TopicConfig{"rows": {Table: true, CleanupPolicy: leat.Compact}, "in": {}} {
			_, err := c.Node(1).CreateTopic(ctx, name, cfg)
			require.NoError(t, err)
		}
		time.Sleep(5 * time.Second)
		c.leader = c.Leader("rows", 0)
		c.second, c.third = c.leader%3+1, (c.leader+1)%3+1
		test(t, c)
	})
}

// repeat calls fn in the background, with pauses, until the test ends.
func (c *cluster) repeat(pause time.Duration, fn func()) {
	c.tasks.Go(func() {
		for ; c.ctx.Err() == nil; time.Sleep(pause) {
			fn()
		}
	})
}

// await returns how long it took until done was true.
func (c *cluster) await(limit time.Duration, what string, done func() bool) time.Duration {
	c.t.Helper()
	began := time.Now()
	for !done() && time.Since(began) <= limit {
		time.Sleep(100 * time.Millisecond)
	}
	require.LessOrEqual(c.t, time.Since(began), limit, what)
	return time.Since(began)
}

// update reads and writes the shared row, and returns how long that took.
func (c *cluster) update(node int) time.Duration {
	began, l := time.Now(), c.Node(node)
	rows, err := l.Table(c.ctx, "rows")
	if err == nil {
		err = l.Update(c.ctx, func(tx *leat.Tx) error {
			_, _, err := tx.Get(rows, []byte("k"))
			return errors.Join(err, tx.Put(rows, []byte("k"), []byte("v")))
		})
	}
	if err != nil && c.ctx.Err() == nil {
		c.t.Errorf("update on node %d: %v", node, err)
	}
	return time.Since(began)
}

// pass produces a record to "in", and returns the next node that reports to handled.
func (c *cluster) pass(from int, handled <-chan int) (node int) {
	c.t.Helper()
	p, err := c.Node(from).NewProducer()
	require.NoError(c.t, err)
	defer p.Close()
	_, err = p.ProduceSync(c.ctx, leat.Record{Topic: "in", Value: []byte("x")})
	require.NoError(c.t, err)
	select {
	case node = <-handled:
	case <-time.After(time.Minute):
		c.t.Fatal("no node has handled the record")
	}
	return node
}

func (c *cluster) alerts(node int) string { return strings.Join(c.Node(node).Alerts(), "\n") }

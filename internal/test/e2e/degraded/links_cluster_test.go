package degraded

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// lan is a healthy link. Without latency, a load loop would stop the virtual clock.
var lan = replicationtest.Link{Latency: 500 * time.Microsecond, Jitter: 500 * time.Microsecond}

// linkedCluster has three nodes with the default timeouts, and a table named rows.
type linkedCluster struct {
	*replicationtest.Cluster
	t     *testing.T
	ctx   context.Context
	tasks sync.WaitGroup // end with ctx
}

// withCluster runs a parallel test in a bubble.
func withCluster(t *testing.T, test func(*testing.T, *linkedCluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), 24*time.Hour)
		c := &linkedCluster{t: t, ctx: ctx, Cluster: replicationtest.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{ShardsPerFactor: 3}
		}))}
		defer c.tasks.Wait()
		defer stop()
		defer c.repair()
		c.SlowAll(lan)
		c.create("rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		test(t, c)
	})
}

// repair ends all faults of links and disks.
func (c *linkedCluster) repair() {
	c.Heal()
	c.Fast()
	c.SlowAll(lan)
	for node := 1; node <= 3; node++ {
		c.RepairDisk(node)
	}
}

func (c *linkedCluster) create(topic string, cfg leat.TopicConfig) {
	c.t.Helper()
	_, err := c.Node(1).CreateTopic(c.ctx, topic, cfg)
	require.NoError(c.t, err)
}

// roles waits for the preferred leaders, and returns the nodes, starting with the leader of a topic's partition 0.
func (c *linkedCluster) roles(topic string) (leader, second, third int) {
	time.Sleep(5 * time.Second)
	leader = c.Leader(topic, 0)
	return leader, leader%3 + 1, (leader+1)%3 + 1
}

func (c *linkedCluster) info(node int) leat.ClusterInfo {
	c.t.Helper()
	info, err := c.Node(node).ClusterInfo(c.ctx)
	require.NoError(c.t, err)
	return info
}

// terms returns a number that grows with every election.
func (c *linkedCluster) terms(node int) (sum uint64) {
	for _, s := range c.info(node).Shards {
		sum += s.Term
	}
	return sum
}

// connect opens a Kafka connection to a node.
func (c *linkedCluster) connect(node int) *kafkatest.Conn {
	conn, err := c.Dial(c.ctx, "tcp", c.ClientAddrs()[node-1])
	require.NoError(c.t, err)
	return kafkatest.Wrap(c.t, conn)
}

func (c *linkedCluster) client(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))...)
	require.NoError(c.t, err)
	c.t.Cleanup(client.Close)
	return client
}

// within requires that work succeeds within a bound, and returns its duration.
func (c *linkedCluster) within(bound time.Duration, work func(context.Context) error) time.Duration {
	c.t.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(c.ctx, bound)
	defer cancel()
	require.NoError(c.t, work(ctx))
	return time.Since(began)
}

// increment adds one to a row, and produces records in the same update.
func increment(ctx context.Context, l *leat.Log, key string, also ...leat.Record) error {
	rows, err := l.Table(ctx, "rows")
	if err != nil {
		return err
	}
	return l.Update(ctx, func(tx *leat.Tx) error {
		v, _, err := tx.Get(rows, []byte(key))
		n, _ := strconv.Atoi(string(v)) // 0 for a new row
		return errors.Join(err, tx.Put(rows, []byte(key), fmt.Append(nil, n+1)), tx.Produce(also...))
	})
}

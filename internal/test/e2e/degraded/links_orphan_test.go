package degraded

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
)

func TestStretchedTransactionEndsWithItsNode(t *testing.T) {
	const row = "uncontended" // after a conflict, the failed node would also hold a turn
	for name, restarts := range map[string]bool{"restarted": true, "fenced": false} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *linkedCluster) {
				c.create("far", leat.TopicConfig{ReplicationFactor: 1})
				far := leat.Record{Topic: "far"}
				require.NoError(t, increment(c.ctx, c.Node(1), row, far))
				owner, failing, survivor := c.roles("far")
				c.Cut(failing, owner) // keeps the transaction open, and moves its coordinator to the survivor
				time.Sleep(20 * time.Second)
				for node := 1; node <= 3; node++ {
					c.SlowDisk(node, slowSync)
				}
				c.commit(survivor, 10, time.Minute) // until the nodes have measured their disks

				l, client := c.Node(failing), c.client()
				defer client.Close()
				ctx, stop := context.WithCancel(c.ctx)
				defer stop()
				c.tasks.Go(func() { assert.Error(t, increment(ctx, l, row, far)) })
				var open []kmsg.ListTransactionsResponseTransactionState
				for began := time.Now(); len(open) == 0; time.Sleep(50 * time.Millisecond) {
					require.Less(t, time.Since(began), time.Minute)
					req := kmsg.NewPtrListTransactionsRequest()
					req.StateFilters = []string{"Ongoing"}
					resp, err := req.RequestWith(ctx, client.Broker(survivor))
					require.NoError(t, err)
					open = resp.TransactionStates
				}
				c.Crash(100, failing)
				stop()
				c.repair()
				if restarts {
					c.Kill(survivor) // the next coordinator knows only the stored state
					c.Start(failing, survivor)
				}

				time.Sleep(25 * time.Second)
				after, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[survivor-1]), kgo.Dialer(c.Dial))
				require.NoError(t, err)
				defer after.Close()
				req := kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{open[0].TransactionalID}}
				resp, err := req.RequestWith(c.ctx, after)
				require.NoError(t, err)
				require.GreaterOrEqual(t, resp.TransactionStates[0].TimeoutMillis, int32(40_000))
				require.Equal(t, "CompleteAbort", resp.TransactionStates[0].State)
				c.within(time.Second, func(ctx context.Context) error { return increment(ctx, c.Node(survivor), row, far) })
			})
		})
	}
}

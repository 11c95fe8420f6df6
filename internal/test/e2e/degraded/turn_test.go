package degraded

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A turn that its node hears of too late would be held, unused, for its whole lease.
func TestLateNodeHoldsNoTurn(t *testing.T) {
	for name, latency := range map[string]time.Duration{"distant": 700 * time.Millisecond, "shunned": 1100 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				l := c.Node(c.third)
				rows, err := l.Table(c.ctx, "rows")
				require.NoError(t, err)
				defer c.Fast()
				for _, peer := range []int{c.leader, c.second} {
					c.Slow(c.third, peer, replicationtest.Link{Latency: latency})
				}
				time.Sleep(20 * time.Second)
				c.repeat(time.Second, func() {
					_ = l.Update(c.ctx, func(tx *leat.Tx) error { // may lose every conflict
						_, _, err := tx.Get(rows, []byte("k"))
						return errors.Join(err, tx.Put(rows, []byte("k"), []byte("late")))
					})
				})
				for began := time.Now(); time.Since(began) < 90*time.Second; time.Sleep(time.Second / 2) {
					require.Less(t, c.update(c.second), time.Second/2)
				}
			}, oneShard)
		})
	}
}

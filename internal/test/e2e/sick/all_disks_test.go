package sick

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// slowAllDisks slows every disk, keeps all of them busy, and waits until the timeouts are stretched.
func (c *cluster) slowAllDisks(fsync time.Duration) (repair func()) {
	p, err := c.Node(c.leader).NewProducer()
	require.NoError(c.t, err)
	_, err = c.Node(c.leader).CreateTopic(c.ctx, "load", leat.TopicConfig{})
	require.NoError(c.t, err)
	for node := 1; node <= 3; node++ {
		c.SlowDisk(node, fsync)
	}
	c.repeat(fsync/2, func() { p.Produce(c.ctx, leat.Record{Topic: "load"}, func(leat.RecordMetadata, error) {}) })
	for node := 1; node <= 3; node++ {
		c.await(time.Minute, "the alerts", func() bool { return strings.Count(c.alerts(node), "slow disk") == 3 })
	}
	return func() {
		for node := 1; node <= 3; node++ {
			c.RepairDisk(node)
		}
	}
}

func oneShard(c *leat.ClusterConfig) { c.ShardsPerFactor = 1 }

func TestUpdateKeepsItsTurnWhenAllDisksAreSlow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		defer c.slowAllDisks(700 * time.Millisecond)()
		var updates sync.WaitGroup
		for node := 1; node <= 3; node++ {
			rows, err := c.Node(node).Table(c.ctx, "rows")
			require.NoError(t, err)
			updates.Go(func() {
				assert.NoError(t, c.Node(node).Update(c.ctx, func(tx *leat.Tx) error {
					_, _, err := tx.Get(rows, []byte("k"))
					assert.NoError(t, err, "the turn ended during the read")
					return errors.Join(err, tx.Put(rows, []byte("k"), []byte("v")))
				}))
			})
		}
		updates.Wait()
	}, oneShard)
}

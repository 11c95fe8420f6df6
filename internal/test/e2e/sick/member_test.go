package sick

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGroupSettlesBesideAHungNodeWhenAllDisksAreSlow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.cutOff = c.third
		handled := c.process(c.third, c.second)
		defer c.slowAllDisks(1500 * time.Millisecond)()
		c.SlowDisk(c.third, hung)
		time.Sleep(30 * time.Second)
		laterEpoch := func() int32 {
			time.Sleep(20 * time.Second)
			require.Equal(t, c.second, c.pass(c.second, handled))
			group, err := c.Node(c.leader).DescribeGroup(c.ctx, "g")
			require.NoError(t, err)
			require.Len(t, group.Members, 2)
			return group.Epoch
		}
		settled := laterEpoch()
		require.Equal(t, settled, laterEpoch())
	}, oneShard)
}

package sick

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestPartitionsLeaveANodeWithPoorContact(t *testing.T) {
	for name, link := range map[string]leattest.Link{
		"breaking": {Latency: time.Millisecond, BreakChance: 0.1},
		"late":     {Latency: 1100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				_, err := c.Node(1).CreateTopic(c.ctx, "spread", leat.TopicConfig{Partitions: 3, Spread: true}) // Raft uses every link
				require.NoError(t, err)
				c.cutOff = c.third
				handled := c.process(c.third, c.second)
				c.Slow(c.third, c.leader, link)
				c.Slow(c.third, c.second, link)
				sick := fmt.Sprintf("node %d is sick", c.third)
				t.Log("sick after", c.await(time.Minute, "the verdict", func() bool { return strings.Contains(c.alerts(c.second), sick) }), c.alerts(c.second))
				t.Log("moved after", c.await(time.Minute, "the move", func() bool { return c.pass(c.second, handled) == c.second }))

				c.Slow(c.third, c.leader, leattest.Link{})
				c.Slow(c.third, c.second, leattest.Link{})
				c.await(5*time.Minute, "the return", func() bool { return c.alerts(c.second) == "" })
			})
		})
	}
}

package degraded

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (c *linkedCluster) reportsCut() bool {
	return strings.Contains(fmt.Sprint(c.Node(1).Alerts(), c.Node(2).Alerts(), c.Node(3).Alerts()), "cannot reach each other")
}

func TestFlappingLinkCountsAsCut(t *testing.T) {
	for name, tc := range map[string]struct {
		down, up time.Duration
		cut      func(*linkedCluster, int, int)
	}{
		"half of the time":     {3 * time.Second, 3 * time.Second, (*linkedCluster).Cut},
		"period of the probes": {1300 * time.Millisecond, 700 * time.Millisecond, (*linkedCluster).Cut},
		"rarely and one way":   {2 * time.Second, 16 * time.Second, (*linkedCluster).CutOneWay},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *linkedCluster) {
				a, b, third := c.roles("rows")
				time.Sleep(time.Second) // so that the periodic probes find the link up
				flap := func(during func()) {
					tc.cut(c, a, b)
					time.Sleep(tc.down)
					during()
					c.Heal()
					time.Sleep(tc.up)
				}
				period := tc.down + tc.up
				for range max(4, 20*time.Second/period) {
					flap(func() {})
				}
				before := c.terms(third)
				for range 3 + 30*time.Second/period { // longer than the first finding lasts
					flap(func() {
						require.True(t, c.reportsCut())
						require.Equal(t, third, c.Leader("rows", 0))
					})
				}
				c.within(time.Second, func(ctx context.Context) error { return increment(ctx, c.Node(b), "k") })
				require.Equal(t, before, c.terms(third))
				for began := time.Now(); c.reportsCut() || c.Leader("rows", 0) != a; time.Sleep(time.Second) {
					require.Less(t, time.Since(began), 2*time.Minute)
				}
			})
		})
	}
}

func TestCutLinkOutweighsOneThatFlapped(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		a, b, third := c.roles("rows")
		for range 4 {
			time.Sleep(5 * time.Second)
			c.Cut(a, b)
			time.Sleep(2 * time.Second)
			c.Heal()
		}
		require.Equal(t, third, c.Leader("rows", 0))
		c.Cut(a, third)
		c.within(20*time.Second, func(ctx context.Context) error { return increment(ctx, c.Node(a), "k") })
	})
}

func TestHiccupAndNodeOutagesCutNoLink(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		a, b, _ := c.roles("rows")
		settle := func() {
			time.Sleep(3 * time.Second)
			require.False(t, c.reportsCut())
		}
		c.Cut(a, b)
		time.Sleep(2 * time.Second)
		c.Heal()
		settle()
		require.Equal(t, a, c.Leader("rows", 0))
		for i := range time.Duration(3) {
			c.Isolate(b) // to its peers, a pause
			time.Sleep((i + 1) * 600 * time.Millisecond)
			c.Rejoin(b)
			settle()
			c.Kill(b)
			time.Sleep((i + 1) * 400 * time.Millisecond)
			c.Start(b)
			settle()
		}
	})
}

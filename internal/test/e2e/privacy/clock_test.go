package privacy

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func postponedTopics(res leat.EraseResult) (topics []string) {
	for _, p := range res.Postponed {
		topics = append(topics, p.Topic)
	}
	return topics
}

func TestErasePostponesRowsThatWaitForTheClock(t *testing.T) {
	// expire writes a row that expires while the Log is closed.
	expire := func(t *testing.T, l *leat.Log, expired markers) {
		cfg := table(0)
		cfg.RowTTL = 12 * time.Hour
		fixture.CreateTopic(t, l, "counters", cfg)
		fixture.CreateTopic(t, l, "customers", table(0))
		put(t, l, "counters", []byte("k"), expired.new("expired", 0))
		time.Sleep(time.Minute)
	}
	check := func(t *testing.T, l *leat.Log, search func(markers) map[string]string) {
		deleted := markers{}
		put(t, l, "customers", []byte("k"), deleted.new("deleted", 0))
		put(t, l, "customers", []byte("k"), nil)
		res := erase(t, l)
		require.Empty(t, search(deleted))
		require.Equal(t, []string{"counters"}, postponedTopics(res))
		require.Contains(t, res.Postponed[0].Reason, "until the clock is confirmed")
		require.NotContains(t, fmt.Sprint(fixture.Server(l).Alerts()), "erasure")
	}
	t.Run("standalone", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			disk, expired := faultdisk.New(1), markers{}
			disk.UseUnixRules()
			search := func(m markers) map[string]string { return m.in(t, disk.FS(), dir) }
			l := fixture.Open(t, config(disk))
			expire(t, l, expired)
			require.NoError(t, fixture.Close(l))
			time.Sleep(fixture.Day)
			l = fixture.Open(t, config(disk))
			check(t, l, search)
			require.NotEmpty(t, search(expired))

			time.Sleep(61 * time.Minute)
			require.Empty(t, erase(t, l).Postponed)
			require.Empty(t, search(expired))
		})
	})
	t.Run("cluster", func(t *testing.T) {
		withCluster(t, func(t *testing.T, c *cluster) {
			expire(t, c.Node(1), markers{})
			c.Kill(1, 2, 3)
			time.Sleep(fixture.Day)
			c.Start(1, 2, 3)
			check(t, c.Node(1), c.search)
		})
	})
}

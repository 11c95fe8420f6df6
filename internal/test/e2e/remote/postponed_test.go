package remote

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// postpone starts a machine, and writes until its hourly snapshots would rewrite its store.
func (m *machine) postpone() *machine {
	fixture.CreateTopic(m.t, m.start().Log, "events", leat.TopicConfig{Partitions: 24})
	m.trickle(5000, 0)
	m.stop()
	m.start().trickle(120, 2*time.Minute)
	return m
}

func TestDamagedLogPostponesNoSnapshot(t *testing.T) {
	testenv.Sequential(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).postpone()
		for _, age := range []int{0, 60} {
			m.write(1, 10_000)
			name := names(t, b, "log/")[0]
			m.trickle(age, 2*time.Minute)
			damage(t, b, name, false)
			m.trickle(90, 2*time.Minute)
			require.Equal(t, m.write(1, 100), restoredEnd(t, b, time.Time{}))
		}
	})
}

func TestReplayResumes(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b).start()
		m.write(1, 100)
		time.Sleep(time.Second)
		early := time.Now()
		time.Sleep(time.Second)
		for i := range 399 {
			m.write(1, 100+i%10/9*3000+i%200/199*300_000)
		}
		m.stop()
		attempt := func(c *machine, crash bool) error {
			c.remote.ReadOnly = true
			c.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
				if strings.HasPrefix(r.Name, "log/") {
					time.Sleep(4 * time.Second)
				}
				return nil
			})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			defer time.AfterFunc(30*time.Second, func() {
				if crash {
					c.disk.Crash(0)
				}
				cancel()
			}).Stop()
			return c.openUntil(ctx)
		}
		for _, crash := range []bool{false, true} {
			c := keeper(t, b)
			c.disk.SetCapacity(200 << 20)
			require.Error(t, attempt(c, crash))
			if !crash {
				f, err := c.disk.FS().OpenReadWrite(dataDir+"/restore.unfinished/downloaded", "")
				require.NoError(t, err)
				_, err = f.WriteAt([]byte("wrong"), 3000)
				require.NoError(t, err)
				require.NoError(t, f.Close())
			}
			for i := 0; attempt(c, crash) != nil; i++ {
				require.Less(t, i, 10, "each attempt must get further")
			}
			require.EqualValues(t, 400, c.end("s"))
			left, err := c.disk.FS().List(dataDir)
			require.NoError(t, err)
			require.NotContains(t, left, "downloaded")
		}
		c := keeper(t, b)
		require.Error(t, attempt(c, false))
		require.NoError(t, c.restore(early))
		require.EqualValues(t, 1, c.start().end("s"), "another time starts over")
	})
}

package aggregate

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// expiring keeps the rows of a minute for some time after its end.
func expiring(after time.Duration) config {
	return config{Expires: func(k key) (never time.Time) {
		if k.Grain == "minute" {
			return minutes.End(k.Start).Add(after)
		}
		return never
	}}
}

func TestLateRecordsCountUntilTheirRowExpires(t *testing.T) {
	everywhere(t, func(s *site) {
		cfg, at := expiring(20*time.Second), minutes.End(time.Now())
		time.Sleep(time.Until(at))
		a := s.open(cfg)
		for i, want := range []int64{1, 2, 0, 0} { // 0, 45, 90 and 135 seconds after the start
			s.produce(eventOf("c", event{At: at}))
			if i == 3 {
				cfg.Version = 2
				a = s.open(cfg)
			}
			got := s.contents(s.sync(a))
			require.Equal(s, want, got[key{"minute", "c", at}].Count)
			require.Equal(s, int64(i+1), got[all].Count)
			infos, err := s.log.Aggregates(s.ctx)
			require.NoError(s, err)
			require.Equal(s, []int64{0, 0, 1, 4}[i], infos[len(infos)-1].Late)
			time.Sleep(45 * time.Second)
		}
	})
}

func TestAggregateOpensAfterAllRowsHaveExpired(t *testing.T) {
	standalone(t, func(s *site) {
		end := time.Now().Add(time.Minute)
		cfg := config{Expires: func(key) time.Time { return end }}
		s.add(20)
		a := s.exact(s.open(cfg), 1)
		table := s.sync(a)
		require.NoError(s, a.Close())
		time.Sleep(time.Minute)
		require.NoError(s, s.log.Update(s.ctx, func(tx *leat.Tx) error { // deletes the expired rows of other tables
			_, _, err := table.GetTx(tx, all)
			return err
		}))
		time.Sleep(2 * time.Hour)
		require.NoError(s, fixture.OnlyError(table.Untyped().Topic().Compact(s.ctx)))
		s.add(20)
		require.Zero(s, s.count(s.open(cfg)))
	})
}

// steppedClock has a monotonic time, so each Shift is a step.
type steppedClock struct {
	fakeclock.Shifted
	start time.Time
}

func (c *steppedClock) Elapsed() time.Duration { return time.Since(c.start) }

func withSteppedClock(t *testing.T, test func(s *site, clock *steppedClock)) {
	clock := &steppedClock{start: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)} // the start of a bubble
	standalone(t, func(s *site) { test(s, clock) }, leattest.WithClock(clock), leattest.WithConfig(func(c *leat.Config) {
		c.RetentionCheckInterval, c.TopicDefaults.MessageTimestampAfterMax = time.Minute, leat.Forever
	}))
}

func TestClockThatIsAheadDropsNoRecords(t *testing.T) {
	withSteppedClock(t, func(s *site, clock *steppedClock) {
		a, at := s.open(expiring(5*time.Hour)), time.Now().UTC()
		produce := func() {
			s.produce(eventOf("old", event{At: at}))
			s.sync(a)
			time.Sleep(5 * time.Minute)
		}
		produce()
		clock.Shift(1000 * time.Hour)
		produce()
		s.produce(eventOf("new", event{At: at}))
		produce()
		clock.Shift(-1000 * time.Hour)
		produce()
		s.exact(a, 1)
	})
}

func TestClockThatGoesBackRevivesNoRow(t *testing.T) {
	withSteppedClock(t, func(s *site, clock *steppedClock) {
		a, at := s.open(expiring(time.Hour)), time.Now().UTC()
		s.produce(eventOf("c", event{At: at}))
		time.Sleep(3 * time.Hour)
		s.produce(eventOf("c", event{At: time.Now()}))
		s.sync(a)
		clock.Shift(-3 * time.Hour)
		s.produce(eventOf("c", event{At: at}))
		require.ErrorContains(s, s.syncError(a), "the clock has gone back")
		clock.Shift(3 * time.Hour)
		time.Sleep(time.Minute)
		got := s.contents(s.sync(a))
		require.Zero(s, got[key{"minute", "c", at}])
		require.Equal(s, int64(3), got[all].Count)
	})
}

func TestFoldDeletesItsRow(t *testing.T) {
	standalone(t, func(s *site) {
		fold := func(k key, t *total, r record) error {
			if r.Value.Units < 0 {
				return leat.DeleteRow()
			}
			return foldOf(1)(k, t, r)
		}
		units := func(list ...int64) (records []leat.Record) {
			for _, n := range list {
				records = append(records, eventOf("c", event{Units: n}))
			}
			return records
		}
		a := s.openWith(fold, config{})
		s.produce(units(1, -1, 2, 3)...)
		require.Equal(s, total{2, 5}, s.contents(s.sync(a))[all])
		s.produce(units(4, -1)...)
		require.Empty(s, s.contents(s.sync(a)))
		require.NoError(s, s.failure(fold, config{}))
	})
}

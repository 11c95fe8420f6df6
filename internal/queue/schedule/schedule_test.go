package schedule

import (
	"math/rand/v2"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func millis(t *testing.T, text string) int64 {
	at, err := time.Parse("2006-01-02 15:04 -0700", text)
	require.NoError(t, err)
	return at.UnixMilli()
}

func TestCronTicks(t *testing.T) {
	for _, c := range []struct {
		name, cron, zone string
		times            []string // a start, and the ticks that follow
	}{
		{"weekdays", "30 2 * * mon-fri", "", []string{"2026-05-08 02:30 +0000", "2026-05-11 02:30 +0000"}},
		{"day of month or of week", "0 0 13 * 5", "", []string{"2026-05-07 00:00 +0000", "2026-05-08 00:00 +0000", "2026-05-13 00:00 +0000"}},
		{"Sunday as 7", "0 0 * * 7", "", []string{"2026-05-08 00:00 +0000", "2026-05-10 00:00 +0000", "2026-05-17 00:00 +0000"}},
		{"a range up to Sunday", "0 0 * * SAT-SUN,5-7", "", []string{"2026-05-08 00:00 +0000", "2026-05-09 00:00 +0000", "2026-05-10 00:00 +0000", "2026-05-15 00:00 +0000"}},
		{"the last day", "0 0 L * *", "", []string{"2026-01-31 00:00 +0000", "2026-02-28 00:00 +0000"}},
		{"leap day", "0 0 29 2 *", "", []string{"2024-02-29 00:00 +0000", "2028-02-29 00:00 +0000"}},
		{"skipped hour", "15,30 2 * * *", "Europe/Berlin", []string{"2026-03-28 03:00 +0100", "2026-03-29 03:00 +0200", "2026-03-30 02:15 +0200"}},
		{"skipped hour in the west", "30 2 * * *", "America/New_York", []string{"2026-03-07 03:00 -0500", "2026-03-08 03:00 -0400", "2026-03-09 02:30 -0400"}},
		{"repeated hour", "30 2 * * *", "Europe/Berlin", []string{"2026-10-24 03:00 +0200", "2026-10-25 02:30 +0200", "2026-10-26 02:30 +0100"}},
		{"start in the repetition", "30 2 * * *", "Europe/Berlin", []string{"2026-10-25 02:10 +0100", "2026-10-26 02:30 +0100"}},
		{"hourly through the repetition", "30 * * * *", "Europe/Berlin", []string{"2026-10-25 02:00 +0200", "2026-10-25 02:30 +0200", "2026-10-25 02:30 +0100", "2026-10-25 03:30 +0100"}},
		{"hourly through the gap", "30 * * * *", "Europe/Berlin", []string{"2026-03-29 01:30 +0100", "2026-03-29 03:30 +0200"}},
		{"skipped midnight", "@daily", "America/Santiago", []string{"2025-09-06 12:00 -0400", "2025-09-07 01:00 -0300", "2025-09-08 00:00 -0300"}},
		{"across two changes", "@yearly", "Australia/Lord_Howe", []string{"2026-01-01 00:00 +1100", "2027-01-01 00:00 +1100"}},
		{"the end of a leap year by rule", "0 12 * * *", "Europe/Berlin", []string{"2048-12-30 13:00 +0100", "2048-12-31 12:00 +0100", "2049-01-01 12:00 +0100"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			next, err := timingOf(&queueapi.Schedule{Cron: c.cron, TimeZone: c.zone})
			require.NoError(t, err)
			for i, want := range c.times[1:] {
				require.Equal(t, time.UnixMilli(millis(t, want)).UTC(), time.UnixMilli(next(millis(t, c.times[i]))).UTC())
			}
		})
	}
}

func TestOverdueTicksOutlastSeveralChanges(t *testing.T) {
	const minute = 60_000
	for catchUp, want := range map[bool][]int64{true: {2 * minute, 4 * minute, 6 * minute, 9 * minute, 15 * minute}, false: {15 * minute}} {
		r := &row{Schedule: queueapi.Schedule{Every: 2 * time.Minute, CatchUp: catchUp}}
		r.skipTo(0)
		r.endTiming(5 * minute)
		r.Every = 3 * time.Minute
		r.endTiming(10 * minute)
		r.Every = 15 * time.Minute
		next, err := r.timing(16 * minute)
		require.NoError(t, err)
		ticks, _ := r.advance(next, 16*minute, ticksMax)
		require.Equal(t, want, ticks)
	}
}

func TestTimingChangedByAClockThatRanAhead(t *testing.T) {
	const hour, year = 3_600_000, 365 * 24 * 3_600_000
	r := &row{Schedule: queueapi.Schedule{Every: 24 * time.Hour}}
	r.skipTo(0)
	r.endTiming(year)
	r.Every = time.Hour
	for now, want := range map[int64]int64{year: 24 * hour, 1: hour} {
		next, err := r.timing(now)
		require.NoError(t, err)
		require.Equal(t, want, r.due(next, now), "at %d", now)
	}
}

// The clock jumps in both directions. No tick may repeat, and the schedule may wait only where ticks are done.
func TestTicksUnderAJumpingClock(t *testing.T) {
	const minute = 60_000
	next, err := timingOf(&queueapi.Schedule{Every: time.Minute})
	require.NoError(t, err)
	for seed := range uint64(testenv.Size(100, 5000)) {
		rng := rand.New(rand.NewPCG(testenv.Seed(), seed))
		r, now, produced := &row{Schedule: queueapi.Schedule{CatchUp: seed%2 == 0}}, int64(1e12), make(map[int64]bool)
		r.skipTo(now)
		for range 300 {
			if now += rng.Int64N(minute); rng.IntN(8) == 0 {
				now += (rng.Int64N(600) - 280) * minute
			}
			for rounds := 0; r.due(next, now) <= now; rounds++ {
				require.True(t, r.CatchUp || rounds < 2, "seed %d: more than the latest tick", seed)
				ticks, _ := r.advance(next, now, ticksMax)
				for _, tick := range ticks {
					require.False(t, produced[tick] || tick > now || tick%minute != 0, "seed %d: tick %d at %d", seed, tick, now)
					produced[tick] = true
				}
			}
			require.LessOrEqual(t, len(r.Done), periodsMax)
			for i := range len(r.Done) - 1 {
				require.Less(t, r.Done[i].To, r.Done[i+1].From, "seed %d", seed)
			}
		}
	}
}

func TestScheduleReturnsAfterTheClockRanAhead(t *testing.T) {
	const hour, year = 3_600_000, 365 * 24 * 3_600_000
	next, err := timingOf(&queueapi.Schedule{Every: time.Hour})
	require.NoError(t, err)
	r := new(row)
	r.skipTo(0)
	for _, c := range []struct{ now, tick int64 }{{hour, hour}, {year + 1, year}, {2 * year, 2 * year}, {2 * hour, 2 * hour}, {year + 2, 0}, {year + hour, year + hour}} {
		ticks, _ := r.advance(next, c.now, 1)
		require.Equal(t, c.tick, append(ticks, 0)[0], "at %d", c.now)
	}
}

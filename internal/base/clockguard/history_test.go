package clockguard

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestClockBehindSoonAfterItWasAhead(t *testing.T) {
	for name, move := range map[string]func(*machine, time.Duration){"steps": (*machine).step, "restarts": (*machine).restart} {
		m := newMachine(t, memStore{})
		move(m, year)
		m.run(2 * Grace)
		move(m, -year)
		right := m.clock.Now()
		m.run(day)
		move(m, -50*day)
		behind := m.clock.Now()
		m.run(time.Hour)
		move(m, 50*day)
		m.run(19*day - time.Hour)
		require.True(t, m.Due(right, 20*day), name)
		m.run(day - time.Second)
		require.False(t, m.Due(behind, 20*day), name)
		m.run(time.Second)
		require.True(t, m.Due(behind, 20*day), name)
	}
}

func TestClockFallsFurtherBehindDuringDowntime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.step(-day)
	m.restart(0) // the clock stands still for 30 days
	stamp := m.clock.Now()
	m.step(31 * day)
	m.run(2 * Grace)
	require.False(t, m.Due(stamp, day))
}

func TestClockRepeatsTimestampsAheadAndFallsBehind(t *testing.T) {
	m := newMachine(t, memStore{})
	m.step(year)
	m.step(-year)
	m.run(day)
	m.step(year - day)
	m.step(-2 * year)
	m.step(year + day)
	require.False(t, m.Due(start.Add(year), time.Hour))
}

func TestStretchesAreBounded(t *testing.T) {
	m := newMachine(t, memStore{})
	for range 2 * stretchesMax {
		m.restart(-day)
	}
	stamp := m.clock.Now()
	require.Len(t, m.history.Stretches, stretchesMax)
	m.restart(2 * stretchesMax * day)
	require.False(t, m.Due(stamp, time.Second))
}

func TestDailyStepsCountOnlyRunningTime(t *testing.T) {
	boot := func(m *machine, behind time.Duration) time.Time {
		m.restart(day - behind)
		stamp := m.clock.Now()
		m.step(behind)
		return stamp
	}
	for name, wake := range map[string]func(*machine) time.Time{
		"saved time": func(m *machine) time.Time { return boot(m, day-5*time.Minute) },
		"unset":      func(m *machine) time.Time { return boot(m, 50*year) },
		"sleep":      func(m *machine) time.Time { m.step(day); return m.clock.Now() },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, memStore{})
			m.step(year)
			m.run(2 * Grace)
			m.step(-year)
			runs := []time.Time{m.clock.Now()}
			const days = 4 * stretchesMax
			for i := range days {
				stamp := wake(m)
				m.run(Grace)
				require.False(t, m.Due(stamp, 2*Grace), "day %d", i)
				runs = append(runs, m.clock.Now())
			}
			for i, stamp := range runs {
				age := time.Duration(days-i) * Grace
				require.False(t, m.Due(stamp, age+age/12+Tolerance), "day %d: five minutes of each boot can be downtime", i)
				require.True(t, m.Due(stamp, age/2-2*Grace), "day %d: merged stretches keep half their age", i)
			}
		})
	}
}

// The clock resumes from about the time of the shutdown, and only some runs reach a time server.
func TestSavedTimeShortensNoLifetime(t *testing.T) {
	periods := []time.Duration{time.Second, 10 * time.Minute, 2 * Grace, 3 * day, 10 * day}
	for seed := range uint64(testenv.Size(200, 20_000)) {
		var (
			rng     = rand.New(rand.NewPCG(seed, 0))
			m       = newMachine(t, memStore{})
			behind  = 100 * day
			written = map[time.Time]time.Time{start: start.Add(behind)}
		)
		run := func() {
			written[m.clock.Now()] = m.clock.Now().Add(behind)
			m.run(periods[rng.IntN(len(periods))])
			r, now := m.Read(), m.clock.Now().Add(behind)
			for stamp, at := range written {
				if r.Due(stamp.UnixMilli(), now.Sub(at)+Tolerance) {
					t.Fatalf("seed %d: %v, written at %v, is due early at %v", seed, stamp, at, now)
				}
			}
		}
		for range 16 {
			seen := []time.Duration{0, 0, 2 * time.Minute, -20 * time.Minute}[rng.IntN(4)]
			behind += time.Duration(1+rng.IntN(30))*day - seen
			m.restart(seen)
			if run(); rng.IntN(3) == 0 {
				m.step(behind)
				behind = 0
				run()
			}
		}
		m.run(day + Grace)
		require.True(t, m.Due(start, day), "seed %d", seed)
	}
}

func TestPowerLossUndoesCorrection(t *testing.T) {
	m := newMachine(t, memStore{})
	m.run(day)
	m.restart(0)
	m.step(30 * day)
	m.restart(-30 * day)
	m.step(30 * day)
	m.run(day - time.Second)
	require.False(t, m.Due(start, 2*day))
	m.run(time.Second)
	require.True(t, m.Due(start, 2*day))
}

func TestCorrectionReturnsAfterItWasUndoneTooFar(t *testing.T) {
	for name, undo := range map[string]func(*machine, time.Duration){"step": (*machine).step, "power loss": (*machine).restart} {
		m := newMachine(t, memStore{})
		m.run(day)
		m.restart(0)
		m.step(30 * day)
		undo(m, -30*day-10*time.Minute)
		m.run(2 * Grace)
		m.restart(15 * time.Minute) // ends the setback
		m.step(30 * day)
		m.run(Grace)
		require.False(t, m.Due(start, 2*day), name)
	}
}

func TestClockThatIsBehindLosesSavedTime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.run(day)
	m.restart(-20 * time.Minute)
	m.restart(-50 * year)
	m.step(50*year + 30*day)
	m.run(Grace)
	require.False(t, m.Due(start, 2*day))
}

func TestCorrectionCoversUnsavedTime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.restart(0) // the power failed half an hour after the last Save
	m.step(30 * day)
	m.run(Grace)
	require.False(t, m.Due(start.Add(Grace/2), day))
}

func TestWrongStepAfterRestartDelaysAtMostGrace(t *testing.T) {
	for name, refute := range map[string]func(*machine){
		"undone":                   func(m *machine) { m.step(year); m.step(-year) },
		"undone too far":           func(m *machine) { m.step(year); m.step(-year - 3*time.Minute); m.step(3 * time.Minute) },
		"undone by an unset clock": func(m *machine) { m.step(year); m.restart(-51 * year); m.step(50 * year) },
		"outvoted": func(m *machine) {
			peer := Vote{Wall: m.clock.Now().UnixMilli(), Age: grace}
			m.Join(func(bool) Poll { return Poll{Votes: []Vote{peer, peer}, Peers: 2} })
			m.step(year)
		},
	} {
		m := newMachine(t, memStore{})
		m.run(day)
		m.restart(0)
		refute(m)
		require.True(t, m.Due(start, day-Grace), name)
	}
}

func TestUnsetClockAfterStepBackRenewsNoOlderData(t *testing.T) {
	m := newMachine(t, memStore{})
	for i := range 2 * stretchesMax {
		m.step(-5 * time.Minute)
		behind := m.clock.Now().Sub(time.Unix(0, 0))
		m.restart(-behind)
		stamp := m.clock.Now()
		m.step(behind + day)
		m.run(Grace)
		require.False(t, m.Due(stamp, 2*Grace), "day %d", i)
		require.True(t, m.Due(start, time.Duration(i)*Grace), "day %d", i)
	}
}

func TestStepAheadChangesNoAge(t *testing.T) {
	m := newMachine(t, memStore{})
	m.run(day)
	m.restart(30 * day)
	m.run(day)
	m.step(year)
	m.run(day)
	m.restart(30 * day)
	m.run(day)
	require.True(t, m.Due(start, 64*day))
	require.False(t, m.Due(start, 64*day+time.Second))
}

func TestOneWrongClockDelaysNoDailyProgram(t *testing.T) {
	for name, wrong := range map[string]func(*machine){
		"steps ahead":  func(m *machine) { m.step(year); m.step(-year) },
		"steps back":   func(m *machine) { m.step(-year); m.step(year) },
		"boots ahead":  func(m *machine) { m.restart(year); m.restart(-year) },
		"boots behind": func(m *machine) { m.restart(-year); m.restart(year) },
	} {
		m := newMachine(t, memStore{})
		for i := range 60 {
			if i == 30 {
				wrong(m)
			}
			m.restart(day)
		}
		require.True(t, m.Due(start, 58*day), name)
		require.True(t, m.Due(start.Add(40*day), 18*day), name)
		require.False(t, m.Due(start, 58*day+time.Second), name)
	}
}

func TestTimestampsOfBootAheadExpire(t *testing.T) {
	m := newMachine(t, memStore{})
	m.restart(year)
	stamp := m.clock.Now()
	m.step(-year)
	m.run(day)
	require.True(t, m.Due(stamp, day))
	require.False(t, m.Due(stamp, day+time.Second))
	require.False(t, m.Due(m.clock.Now().Add(30*day), 0), "a client's timestamp between the two stretches")
}

func TestDowntimeAfterStepBackCountsWithoutTheStep(t *testing.T) {
	m := newMachine(t, memStore{})
	m.step(-2 * day)
	m.run(10 * day)
	stamp := m.clock.Now()
	m.restart(30 * day)
	require.Contains(t, m.Alerts()[0], "48h0m0s of downtime")
	m.run(Grace)
	require.Empty(t, m.Alerts())
	require.True(t, m.Due(stamp, 28*day))
	require.False(t, m.Due(stamp, 29*day))

	stamp = m.clock.Now()
	m.restart(30 * day)
	m.run(Grace)
	require.True(t, m.Due(stamp, 30*day), "the clock has caught up")
}

func TestUndoneStepDiscountsNoDowntime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.step(10 * day)
	m.run(Grace / 2)
	m.step(-10 * day)
	m.restart(30 * day)
	require.Empty(t, m.Alerts())
	m.run(Grace)
	require.True(t, m.Due(start, 30*day+Grace+Grace/2))
}

func TestCorrectedStepBackDiscountsNoEarlierDowntime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.restart(30 * day)
	m.run(day)
	m.step(-year)
	m.step(year)
	require.True(t, m.Due(start, 31*day))
}

// This is the limit in the package comment.
func TestClockThatMovesAheadWhileClosedCountsAsDowntime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.restart(year)
	m.run(Grace - time.Second)
	require.False(t, m.Due(start, day))
	m.run(time.Second)
	require.True(t, m.Due(start, year))
}

func TestNullTimestampHasNoCorrection(t *testing.T) {
	m := newMachine(t, memStore{})
	m.clock.Set(time.Unix(0, 0))
	m.Read()
	m.step(70 * year)
	require.EqualValues(t, -1, m.Read().Latest(-1))
}

package clockguard

import (
	"fmt"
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

func TestSetbacksAreBounded(t *testing.T) {
	m := newMachine(t, memStore{})
	for range 2 * setbacksMax {
		m.restart(-day)
	}
	stamp := m.clock.Now()
	require.Len(t, m.line.Setbacks, setbacksMax)
	m.restart(2 * setbacksMax * day)
	require.False(t, m.Due(stamp, time.Second))
}

// The clock is behind for less than a week at a time. Whenever it is right, nothing may seem older than it is.
func TestRandomClockErrorsShortenNoLifetime(t *testing.T) {
	skews := []time.Duration{0, 0, 0, 0, 200 * day, 5 * year, -20 * day, -50 * day, -3 * year, -50 * year}
	periods := []time.Duration{time.Second, 10 * time.Minute, 2 * Grace, day, 3 * day, 6 * day}
	for seed := range uint64(testenv.Size(500, 50_000)) {
		var (
			rng             = rand.New(rand.NewPCG(seed, 0))
			m               = newMachine(t, memStore{})
			skew, behindFor time.Duration
			overshot        bool                        // the clock went from ahead to behind, and is still behind
			written         = map[time.Time]time.Time{} // the true time of each timestamp
			history         []string
		)
		writeAndCheck := func() {
			r, now := m.Read(), m.clock.Now().Add(-skew)
			written[m.clock.Now()] = now
			for stamp, at := range written {
				if skew == 0 && r.Due(stamp.UnixMilli(), now.Sub(at)+Tolerance) {
					t.Fatalf("seed %d: %v, written at %v, is due early after %q", seed, stamp, at, history)
				}
			}
		}
		for range 16 {
			m.source.sleep = func() (time.Duration, bool) { return 0, seed%2 == 0 }
			next, period := skews[rng.IntN(len(skews))], periods[rng.IntN(len(periods))]
			if behindFor += period; next >= 0 || behindFor >= 7*day {
				next, behindFor = max(next, 0), 0
			}
			if overshot && next >= 0 { // this correction needs confirmation
				period = max(period, Grace)
			}
			if !overshot && rng.IntN(3) == 0 { // after overshooting, a correction at a start looks like downtime
				downtime := periods[rng.IntN(3)]
				history = append(history, fmt.Sprint("down for ", downtime))
				m.restart(next - skew + downtime)
			} else {
				m.step(next - skew)
			}
			skew, overshot = next, next < 0 && (overshot || skew > 0)
			history = append(history, fmt.Sprintf("%+d days for %v", skew/day, period))
			writeAndCheck()
			m.run(period)
			writeAndCheck()
		}
	}
}

// A device that runs for minutes a day needs years for a week of running.
func TestDailyStepsDuringSetbackDoNotRenewDataForever(t *testing.T) {
	boot := func(m *machine, behind time.Duration) time.Time {
		m.boot(day - behind)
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
			first := m.clock.Now()
			for i := range 30 {
				stamp := wake(m)
				m.run(Grace)
				require.False(t, m.Due(stamp, 2*Grace), "day %d", i)
			}
			require.True(t, m.Due(first, 23*day))
		})
	}
}

// boot restarts a machine that can tell a sleep from a step.
func (m *machine) boot(downtime time.Duration) {
	m.restart(downtime)
	m.source.sleep = func() (time.Duration, bool) { return 0, true }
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
			m.boot(seen)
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
	m.boot(0)
	m.step(30 * day)
	m.boot(-30 * day)
	m.step(30 * day)
	m.run(day - time.Second)
	require.False(t, m.Due(start, 2*day))
	m.run(time.Second)
	require.True(t, m.Due(start, 2*day))
}

func TestCorrectionReturnsAfterItWasUndoneTooFar(t *testing.T) {
	for name, undo := range map[string]func(*machine, time.Duration){"step": (*machine).step, "power loss": (*machine).boot} {
		m := newMachine(t, memStore{})
		m.run(day)
		m.boot(0)
		m.step(30 * day)
		undo(m, -30*day-10*time.Minute)
		m.run(2 * Grace)
		m.boot(15 * time.Minute) // ends the setback
		m.step(30 * day)
		m.run(Grace)
		require.False(t, m.Due(start, 2*day), name)
	}
}

func TestClockThatIsBehindLosesSavedTime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.run(day)
	m.boot(-20 * time.Minute)
	m.boot(-50 * year)
	m.step(50*year + 30*day)
	m.run(Grace)
	require.False(t, m.Due(start, 2*day))
}

func TestSavedTimeUsesOneCorrectionPerBoot(t *testing.T) {
	m := newMachine(t, memStore{})
	for i := range 10 {
		m.run(2 * Grace)
		m.boot(-time.Duration(i) * time.Minute)
		m.step(day)
	}
	require.Len(t, m.Read().Corrections, 10)
}

func TestCorrectionCoversUnsavedTime(t *testing.T) {
	m := newMachine(t, memStore{})
	m.boot(0) // the power failed half an hour after the last Save
	m.step(30 * day)
	m.run(Grace)
	require.False(t, m.Due(start.Add(Grace/2), day))
}

func TestWrongStepAfterRestartDelaysAtMostGrace(t *testing.T) {
	for name, refute := range map[string]func(*machine){
		"undone":                   func(m *machine) { m.step(year); m.step(-year) },
		"undone too far":           func(m *machine) { m.step(year); m.step(-year - 3*time.Minute); m.step(3 * time.Minute) },
		"undone by an unset clock": func(m *machine) { m.step(year); m.boot(-51 * year); m.step(50 * year) },
		"outvoted": func(m *machine) {
			peer := Vote{Wall: m.clock.Now().UnixMilli(), Age: grace}
			m.Join(func(bool) Poll { return Poll{Votes: []Vote{peer, peer}, Peers: 2} })
			m.step(year)
		},
	} {
		m := newMachine(t, memStore{})
		m.run(day)
		m.boot(0)
		refute(m)
		require.True(t, m.Due(start, day-Grace), name)
	}
}

func TestUnsetClockAfterStepBackRenewsNoOlderData(t *testing.T) {
	m := newMachine(t, memStore{})
	for i := range 2 * correctionsMax {
		m.step(-5 * time.Minute)
		behind := m.clock.Now().Sub(time.Unix(0, 0))
		m.boot(-behind)
		stamp := m.clock.Now()
		m.step(behind + day)
		m.run(Grace)
		require.False(t, m.Due(stamp, 2*Grace), "day %d", i)
		require.True(t, m.Due(start, time.Duration(i)*day), "day %d", i)
	}
}

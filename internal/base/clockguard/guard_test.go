package clockguard

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const (
	day  = 24 * time.Hour
	year = 365 * day
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

type memStore struct {
	value         []byte
	existed, full bool
}

func (s *memStore) Get(string) ([]byte, bool, error)       { return s.value, s.value != nil, nil }
func (s *memStore) Set(_ string, v []byte) error           { s.value = v; return nil }
func (s *memStore) SetUncaptured(_ string, v []byte) error { s.value = v; return nil }
func (s *memStore) Created() bool                          { return !s.existed }
func (s *memStore) Full() bool                             { return s.full }

// machine runs a Guard on a manual clock.
type machine struct {
	*Guard
	t     *testing.T
	clock *fakeclock.Manual
	disk  memStore
}

func newMachine(t *testing.T, disk memStore) *machine {
	m := &machine{t: t, clock: fakeclock.NewManual(start), disk: disk}
	m.open()
	return m
}

func (m *machine) open() {
	m.Guard = New(m.clock, nil)
	require.NoError(m.t, m.Load(&m.disk))
}

func (m *machine) restart(downtime time.Duration) {
	m.Save()
	m.clock.Jump(downtime)
	m.open()
}

func (m *machine) step(d time.Duration) {
	m.clock.Jump(d)
	m.Read()
}

func (m *machine) run(d time.Duration) {
	m.clock.Advance(d)
	m.Read()
}

func (m *machine) lag() time.Duration { return m.clock.Now().Sub(m.Now()) }

func TestStepIsConfirmedAfterGrace(t *testing.T) {
	m := newMachine(t, memStore{})
	m.step(year)
	stamp := m.clock.Now()
	m.clock.Advance(Grace - time.Second)
	require.Equal(t, year, m.lag())
	require.Len(t, m.Alerts(), 1)
	require.True(t, m.Due(stamp, time.Minute), "monotonic time has measured this age")

	m.step(-year)
	require.Zero(t, m.lag())
	require.Empty(t, m.Alerts())

	m.step(year)
	m.clock.Advance(Grace - time.Second)
	require.Equal(t, year, m.lag(), "the first step does not count")
	m.clock.Advance(time.Second)
	require.Zero(t, m.lag())
	require.Empty(t, m.Alerts())
}

func TestFrequentSleep(t *testing.T) {
	for _, awake := range []time.Duration{10 * time.Minute, 10 * time.Second} {
		m, slept := newMachine(t, memStore{}), time.Duration(0)
		m.source.slept = func() time.Duration { return slept }
		for range 2000 {
			slept += time.Hour
			m.step(time.Hour)
			m.clock.Advance(awake)
			require.LessOrEqual(t, m.lag(), 2*Grace/awake*time.Hour)
			require.GreaterOrEqual(t, m.lag(), time.Hour)
		}
		require.Empty(t, m.Alerts())
		require.Empty(t, m.Read().Corrections)
	}
}

func TestGraceAcrossRuns(t *testing.T) {
	m := newMachine(t, memStore{})
	m.restart(year)
	for range 600 { // a crash loop
		m.restart(time.Second)
	}
	require.Equal(t, year, m.lag())
	m.restart(-year)
	for range 10 { // a daily job
		m.restart(day)
	}
	require.Equal(t, 2*day, m.lag())
	require.Empty(t, m.Alerts())

	m.Save()
	m.clock.Advance(year)
	m.open()
	require.Zero(t, m.lag(), "a test has advanced its clock")
}

func TestShortRunsWithoutHardwareClock(t *testing.T) {
	m := newMachine(t, memStore{})
	for range 100 {
		behind := m.clock.Now().Sub(time.Unix(0, 0))
		m.restart(-behind)
		m.step(behind + day)
		m.clock.Advance(Grace / 3)
	}
	require.Equal(t, 2*day, m.lag())
}

func TestFullDiskShortensGrace(t *testing.T) {
	m := newMachine(t, memStore{full: true})
	m.restart(day)
	m.step(year)
	require.Equal(t, year, m.lag())
	m.clock.Advance(Grace / 4)
	require.Zero(t, m.lag())
	m.disk.full = false
	require.Equal(t, year+day, m.lag())
}

func TestDataWithoutValidState(t *testing.T) {
	for _, value := range [][]byte{nil, []byte("{")} {
		m := newMachine(t, memStore{existed: true, value: value})
		require.False(t, m.Due(start.Add(-year), day))
		m.clock.Advance(Grace)
		require.Zero(t, m.lag())
	}
}

func TestClockBehindKeepsLifetime(t *testing.T) {
	const behind = 50 * year
	for name, setBack := range map[string]func(*machine) time.Duration{
		"while running": func(m *machine) time.Duration { m.step(-3 * day); return 3 * day },
		"at boot":       func(m *machine) time.Duration { m.restart(-3 * day); return 30 * day },
		"unset at the first boot": func(m *machine) time.Duration {
			m.clock.Jump(-behind)
			m.open()
			return behind
		},
		"at the time of the shutdown": func(m *machine) time.Duration {
			m.restart(0)
			return 30 * day
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, memStore{})
			correction := setBack(m)
			stamp := m.clock.Now()
			m.clock.Advance(time.Minute)
			m.step(correction)
			require.LessOrEqual(t, m.Read().IdleBefore(day), stamp.UnixMilli())
			m.restart(0)
			m.clock.Advance(day - time.Minute - time.Second)
			require.False(t, m.Due(stamp, day))
			m.clock.Advance(time.Second)
			require.True(t, m.Due(stamp, day))
			require.Greater(t, m.Read().IdleBefore(time.Hour), stamp.UnixMilli())
		})
	}
}

func TestTimestampsOfUnobservedStepKeepLifetime(t *testing.T) {
	for _, by := range []time.Duration{year, -year} {
		m := newMachine(t, memStore{})
		m.clock.Jump(by)
		stamp := m.clock.Now()
		m.clock.Advance(10 * time.Minute)
		m.Read()
		m.step(-by)
		m.restart(0)
		m.clock.Advance(day - 11*time.Minute)
		require.False(t, m.Due(stamp, day))
		m.clock.Advance(11 * time.Minute)
		require.True(t, m.Due(stamp, day))
		m.clock.Advance(year - day)
		require.False(t, m.Due(start.Add(year), day), "this timestamp is true by now")
	}
}

func TestMistakenCorrectionKeepsNothing(t *testing.T) {
	m := newMachine(t, memStore{})
	m.step(year)
	m.step(-year)
	m.clock.Advance(day)
	require.True(t, m.Due(start, day))
}

func TestClockWithoutMonotonicTimeIsTrusted(t *testing.T) {
	clock := fakeclock.StoppedAt(start)
	g := New(clock, nil)
	require.NoError(t, g.Load(&memStore{existed: true}))
	clock.Set(start.Add(year))
	require.True(t, g.Due(start, year))
}

func TestRunSavesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, g := &memStore{existed: true}, New(base.SystemClock{}, nil)
		require.NoError(t, g.Load(disk))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go g.Run(ctx)
		time.Sleep(Grace)
		synctest.Wait()
		afterCrash := New(base.SystemClock{}, nil)
		require.NoError(t, afterCrash.Load(disk))
		require.True(t, afterCrash.Now().Equal(time.Now()))
	})
}

func TestOneWrongClockInCluster(t *testing.T) {
	for name, c := range map[string]struct {
		reachable int
		by        time.Duration
	}{
		"ahead": {2, year}, "behind": {2, -year}, "ahead, one node down": {1, year}, "behind, one node down": {1, -year},
		"isolated": {0, year},
	} {
		t.Run(name, func(t *testing.T) {
			m, peer := newMachine(t, memStore{}), newMachine(t, memStore{})
			reachable := 2
			m.Join(func(bool) Poll {
				return Poll{Votes: []Vote{peer.Vote(), peer.Vote()}[:reachable], Peers: 2}
			})
			reachable = c.reachable
			m.clock.Jump(c.by)
			require.Equal(t, start.UnixMilli(), m.Unstepped(m.clock.Now()))
			for range 3 {
				now := peer.clock.Now()
				require.False(t, m.Stamp(m.clock.Now()).Before(now))
				require.False(t, m.Due(now, time.Second))
				require.True(t, m.Due(now, 0))
				require.Len(t, m.Alerts(), 1)
				m.clock.Advance(day)
				peer.clock.Advance(day)
			}
		})
	}
}

func TestClusterConfirmsDowntimeOfOneNode(t *testing.T) {
	m, peer := newMachine(t, memStore{}), newMachine(t, memStore{})
	m.restart(day)
	peer.clock.Advance(day)
	m.Join(func(bool) Poll { return Poll{Votes: []Vote{peer.Vote(), peer.Vote()}, Peers: 2} })
	require.Zero(t, m.lag())

	peer.step(year) // all clocks step
	m.step(year)
	require.Equal(t, year, m.lag())
	peer.clock.Advance(Grace)
	m.clock.Advance(Grace)
	require.Zero(t, m.lag())
}

func FuzzLoad(f *testing.F) {
	f.Add([]byte(`{"wall":1,"gaps":[{"size":5,"age":2}],"setbacks":[{"reached":7}],"corrections":[{"to":3}],"steady":-4}`))
	f.Add([]byte(storedBehind))
	f.Add([]byte(`{"wall":1,"dip":{"depth":9},"history":{"wall":3,"setback":8,"stretches":[{"to":3,"by":-70000,"down":4}]}}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		m := newMachine(t, memStore{existed: true, value: value})
		m.Alerts()
		m.restart(day)
		r := m.Read()
		require.LessOrEqual(t, r.Confirmed, r.Wall)
	})
}

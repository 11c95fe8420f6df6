package clockguard

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/test/testenv"
)

var (
	skews   = []time.Duration{0, 0, 0, 0, 200 * day, 5 * year, -20 * day, -50 * day, -3 * year, -50 * year}
	periods = []time.Duration{time.Second, 10 * time.Minute, 2 * Grace, day, 3 * day, 6 * day}
)

// ledger knows the true time of the timestamps in one random history.
type ledger struct {
	t       *testing.T
	seed    uint64
	written map[int64]time.Time
	events  []string
}

func newLedger(t *testing.T, seed uint64) *ledger {
	return &ledger{t: t, seed: seed, written: map[int64]time.Time{}}
}

func (l *ledger) note(format string, args ...any) {
	l.events = append(l.events, fmt.Sprintf(format, args...))
}

func (l *ledger) requireNothingEarly(r Reading, now time.Time) {
	for stamp, at := range l.written {
		if r.Due(stamp, now.Sub(at)+Tolerance) {
			l.t.Fatalf("seed %d: %v, written at %v, is due early after %q", l.seed, time.UnixMilli(stamp).UTC(), at, l.events)
		}
	}
}

// requireAllDue checks that no timestamp from the past is kept for longer than age.
func (l *ledger) requireAllDue(r Reading, age time.Duration) {
	for stamp := range l.written {
		if stamp < r.Wall-age.Milliseconds() && !r.Due(stamp, age) {
			l.t.Fatalf("seed %d: %v is still kept after %q", l.seed, time.UnixMilli(stamp).UTC(), l.events)
		}
	}
}

// The clock is set 16 times. With steps only, nothing may ever seem older than it is. A wrong time at a start looks like
// downtime, so with restarts that holds whenever the clock is right.
func TestRandomClockErrorsShortenNoLifetime(t *testing.T) {
	for name, restarts := range map[string]bool{"steps": false, "steps and restarts": true} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(testenv.Size(2000, 100_000)) {
				rng, m, l := rand.New(rand.NewPCG(seed, 0)), newMachine(t, memStore{}), newLedger(t, seed)
				var skew time.Duration
				writeAndCheck := func() {
					now := m.clock.Now().Add(-skew)
					l.written[m.clock.Now().UnixMilli()] = now
					if r := m.Read(); skew == 0 || !restarts {
						l.requireNothingEarly(r, now)
					}
				}
				for range 16 {
					next, period := skews[rng.IntN(len(skews))], periods[rng.IntN(len(periods))]
					if restarts && rng.IntN(3) == 0 {
						downtime := periods[rng.IntN(3)]
						l.note("down for %v", downtime)
						m.restart(next - skew + downtime)
					} else {
						m.step(next - skew)
					}
					skew = next
					l.note("%+d days for %v", skew/day, period)
					writeAndCheck()
					m.run(period)
					writeAndCheck()
				}
				m.step(-skew)
				m.run(7*day + 2*Grace)
				l.requireAllDue(m.Read(), 7*day)
			}
		})
	}
}

// The clocks of three nodes are set, one or all at a time, while nodes restart, stay down or lose their disks.
func TestRandomClockErrorsInClusterShortenNoLifetime(t *testing.T) {
	for seed := range uint64(testenv.Size(300, 20_000)) {
		rng, c, l := rand.New(rand.NewPCG(seed, 0)), newCluster(t), newLedger(t, seed)
		var common time.Duration // the error of at least two clocks
		check := func() {
			for _, n := range c.running() {
				l.requireNothingEarly(n.Read(), c.now)
			}
		}
		writeAndCheck := func() {
			stamps := map[int64]time.Time{}
			for _, n := range c.running() {
				stamps[n.Stamp(n.clock.Now()).UnixMilli()] = c.now
			}
			check()
			maps.Copy(l.written, stamps)
			c.poll() // the nodes learn of timestamps from an outvoted clock
			check()
		}
		for range 16 {
			skew, period, i := skews[rng.IntN(len(skews))], periods[rng.IntN(len(periods))], rng.IntN(3)
			n := c.nodes[i]
			switch rng.IntN(5) {
			case 0:
				l.note("all clocks %+d days", skew/day)
				common = skew
				c.setClocks(common)
			case 1:
				l.note("clock %d %+d days", i, skew/day)
				c.setClock(n, skew)
			case 2:
				l.note("node %d boots %+d days", i, skew/day)
				c.stop(n)
				c.setClock(n, skew)
				c.start(n)
			case 3:
				l.note("node %d is wiped, and boots %+d days", i, skew/day)
				c.stop(n)
				n.disk = memStore{}
				c.setClock(n, skew)
				c.start(n)
			case 4:
				l.note("node %d is down, all clocks %+d days", i, skew/day)
				c.stop(n)
				common = skew
				c.setClocks(common)
			}
			writeAndCheck()
			l.note("for %v", period)
			c.run(period)
			writeAndCheck()
			c.setClock(n, common)
			if n.down {
				c.start(n)
			}
			writeAndCheck()
		}
		c.setClocks(0)
		c.run(7*day + 2*Grace)
		for _, n := range c.nodes {
			l.requireAllDue(n.Read(), 7*day)
		}
	}
}

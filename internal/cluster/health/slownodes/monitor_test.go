package slownodes

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const slow = 300 * time.Millisecond

type fakeCluster map[base.NodeID]*fakeNode

type fakeNode struct {
	*Monitor
	all                     fakeCluster
	writes                  base.Meter
	fsync, stalledUntil, io atomic.Int64
	roundTrip               atomic.Int64
	cut, lags               atomic.Bool
	unsteady, congested     atomic.Pointer[[]base.NodeID]
	cutOff                  atomic.Pointer[[]base.NodeID]
	unknown                 atomic.Uint64 // a peer that is missing from the node's metadata
	watcher                 atomic.Pointer[func(*Verdicts)]
}

func (n *fakeNode) onVerdicts(watch func(*Verdicts)) { n.watcher.Store(&watch) }

func (n *fakeNode) judged() {
	if watch := n.watcher.Load(); watch != nil {
		(*watch)(n.Verdicts())
	}
}

// sick returns the nodes that n finds sick, or nil.
func (n *fakeNode) sick() map[base.NodeID]Symptom {
	if sick := n.Verdicts().Sick; len(sick) > 0 {
		return sick
	}
	return nil
}

func (n *fakeNode) findsSick(id base.NodeID) bool { return n.sick()[id] != "" }

func (n *fakeNode) findsRecovering(id base.NodeID) bool {
	return n.findsSick(id) && n.Verdicts().Acute[id] == ""
}

func (n *fakeNode) Peers() (ids []base.NodeID) {
	for id, other := range n.all {
		if other != n && uint64(id) != n.unknown.Load() {
			ids = append(ids, id)
		}
	}
	return ids
}

func (n *fakeNode) Exchange(ctx context.Context, with base.NodeID, own Status) (Status, error) {
	n.io.Add(1)
	switch to := n.all[with]; {
	case n.cut.Load() || to.cut.Load():
		<-ctx.Done()
		return Status{}, ctx.Err()
	default:
		return to.Serve(ctx, own)
	}
}

func (n *fakeNode) Behind(context.Context) Symptom {
	if n.lags.Load() {
		return Lagging
	}
	return ""
}

func (n *fakeNode) RoundTrip() time.Duration { return time.Duration(n.roundTrip.Load()) }

func (n *fakeNode) Congested() []base.NodeID {
	return *cmp.Or(n.congested.Load(), new([]base.NodeID))
}

func (n *fakeNode) Unsteady() []base.NodeID {
	return *cmp.Or(n.unsteady.Load(), new([]base.NodeID))
}

func (n *fakeNode) CutOff() []base.NodeID { return *cmp.Or(n.cutOff.Load(), new([]base.NodeID)) }

func (n *fakeNode) Writes() *base.Meter { return &n.writes }

func (n *fakeNode) Sync() error {
	n.io.Add(1)
	n.awaitDisk()
	return nil
}

func (n *fakeNode) awaitDisk() {
	time.Sleep(max(time.Duration(n.fsync.Load()), time.Until(time.Unix(0, n.stalledUntil.Load()))))
}

// run runs test with five nodes that keep writing.
func run(t *testing.T, test func(t *testing.T, c fakeCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := make(fakeCluster)
		for id := base.NodeID(1); id <= 5; id++ {
			n := &fakeNode{all: c}
			n.Monitor = NewMonitor(Options{Self: id, Dir: "/d", Node: n, Judged: n.judged, Faults: statelog.New(slog.New(slog.DiscardHandler), base.SystemClock{})})
			c[id] = n
		}
		var tasks sync.WaitGroup
		t.Cleanup(tasks.Wait)
		for _, n := range c {
			tasks.Go(func() { n.Run(t.Context()) })
			tasks.Go(func() {
				for ; t.Context().Err() == nil; time.Sleep(interval / 2) {
					began := n.writes.Begin()
					n.awaitDisk()
					n.writes.End(began)
				}
			})
			time.Sleep(interval / 7)
		}
		test(t, c)
	})
}

func (c fakeCluster) setFsync(d time.Duration, ids ...base.NodeID) {
	for _, id := range ids {
		c[id].fsync.Store(int64(d))
	}
}

// outage cuts a node off, and has the observer lose the given leader.
func (c fakeCluster) outage(cut, observer, leader base.NodeID) {
	c[cut].cut.Store(true)
	for range 2 { // shards
		c[observer].Deposed(context.Background(), []base.NodeID{leader})
	}
	c[cut].cut.Store(false)
	time.Sleep(3 * time.Second)
}

func TestVerdicts(t *testing.T) {
	type verdicts = map[base.NodeID]Symptom
	stall := func(d time.Duration) func(fakeCluster) {
		return func(c fakeCluster) { c[1].stalledUntil.Store(time.Now().Add(d).UnixNano()) }
	}
	outages := func(n int, cut base.NodeID) func(fakeCluster) {
		return func(c fakeCluster) {
			for range n {
				c.outage(cut, 2, 1)
			}
		}
	}
	poorLinks := func(from []base.NodeID, to ...base.NodeID) func(fakeCluster) {
		return func(c fakeCluster) {
			for _, id := range to {
				c[id].unsteady.Store(&from)
			}
			for _, id := range from {
				c[id].unsteady.Store(&to)
			}
		}
	}
	congest := func(c fakeCluster) { c[2].congested.Store(&[]base.NodeID{1}) }
	all := []base.NodeID{1, 2, 3, 4, 5}
	for name, tc := range map[string]struct {
		fault func(fakeCluster)
		want  verdicts
	}{
		"slow minority":     {func(c fakeCluster) { c.setFsync(slow, 1, 2) }, verdicts{1: SlowDisk, 2: SlowDisk}},
		"slow majority":     {func(c fakeCluster) { c.setFsync(slow, 1, 2, 3) }, nil},
		"all slow":          {func(c fakeCluster) { c.setFsync(slow, 2, 3, 4, 5); c.setFsync(4*slow, 1) }, nil},
		"hard disk":         {func(c fakeCluster) { c.setFsync(40*time.Millisecond, 1) }, nil},
		"one slow fsync":    {stall(4 * time.Second), nil},
		"hung disk":         {stall(time.Minute), verdicts{1: SlowDisk}},
		"unknown peers":     {func(c fakeCluster) { c[4].cut.Store(true); c[5].cut.Store(true); c.setFsync(slow, 1) }, nil},
		"stale metadata":    {func(c fakeCluster) { c[1].unknown.Store(5); c.setFsync(slow, 1) }, verdicts{1: SlowDisk}},
		"lagging":           {func(c fakeCluster) { c[1].lags.Store(true) }, verdicts{1: Lagging}},
		"poor contact":      {poorLinks(all[:1], all[1:]...), verdicts{1: PoorContact}},
		"two poor links":    {poorLinks(all[:1], 2, 3), nil},
		"poor network":      {poorLinks(all, all...), nil},
		"congested link":    {congest, verdicts{1: PoorContact}},
		"congested network": {func(c fakeCluster) { congest(c); poorLinks(all, all...)(c) }, nil},
		"two outages":       {outages(2, 1), nil},
		"three outages":     {outages(3, 1), verdicts{1: Flapping}},
		"cut link":          {func(c fakeCluster) { c[2].cutOff.Store(&[]base.NodeID{1}); outages(3, 1)(c) }, nil},
		"isolated observer": {outages(5, 2), nil},
		"transfers":         {outages(5, 5), nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c fakeCluster) {
				var accused atomic.Bool
				c[3].onVerdicts(func(v *Verdicts) { accused.CompareAndSwap(false, len(v.Sick) > 0) })
				tc.fault(c)
				for began := time.Now(); !accused.Load() && time.Since(began) < 30*time.Second; {
					time.Sleep(interval / 10)
				}
				require.Equal(t, tc.want != nil, accused.Load(), "sick: %v", c[3].sick())
				time.Sleep(3 * interval)
				for _, n := range c {
					require.Equal(t, tc.want, n.sick())
				}
			})
		})
	}
}

func TestNodeWithPoorContactAccusesNoOther(t *testing.T) {
	run(t, func(t *testing.T, c fakeCluster) {
		for range flapOutages + 1 {
			c.outage(1, 2, 1)
			time.Sleep(backoffMin) // the last outage is a relapse, and so has a long backoff
		}
		require.Equal(t, map[base.NodeID]Symptom{1: Flapping}, c[3].sick())
		for id, n := range c {
			if n.unsteady.Store(&[]base.NodeID{2}); id == 2 {
				n.unsteady.Store(&[]base.NodeID{1, 3, 4, 5})
			}
		}
		time.Sleep(10 * interval)
		for _, n := range c {
			require.Equal(t, map[base.NodeID]Symptom{2: PoorContact}, n.sick())
		}
	})
}

func TestCongestedNodeCountsNoOutages(t *testing.T) {
	run(t, func(t *testing.T, c fakeCluster) {
		c[3].congested.Store(&[]base.NodeID{2})
		time.Sleep(10 * interval)
		for range flapOutages {
			c.outage(1, 2, 1)
		}
		c[3].congested.Store(nil)
		time.Sleep(2 * backoffMin)
		c.outage(1, 2, 1)
		require.Empty(t, c[4].sick())
	})
}

func TestRecurringSymptomAddsUp(t *testing.T) {
	for pause, want := range map[time.Duration]bool{6 * time.Second: true, 20 * time.Second: false} {
		run(t, func(t *testing.T, c fakeCluster) {
			sick := false
			for range 10 {
				c.setFsync(slow, 1)
				time.Sleep(3500 * time.Millisecond)
				c.setFsync(0, 1)
				time.Sleep(2 * interval)
				sick = sick || c[2].findsSick(1)
				time.Sleep(pause - 2*interval)
			}
			require.Equal(t, want, sick, "pauses of %v", pause)
		})
	}
}

func TestBackoffGrowsAndIsForgotten(t *testing.T) {
	run(t, func(t *testing.T, c fakeCluster) {
		relapse := func() (seconds float64) {
			c.setFsync(slow, 1)
			time.Sleep(15 * time.Second)
			require.True(t, c[2].findsSick(1))
			c.setFsync(0, 1)
			repaired := time.Now()
			for c[2].findsSick(1) {
				time.Sleep(interval / 10)
			}
			return time.Since(repaired).Seconds()
		}
		for _, want := range []float64{10, 40, 160, 600} {
			require.InDelta(t, want, relapse(), 3)
		}
		time.Sleep(forgetAfter)
		require.InDelta(t, 10, relapse(), 3)
	})
}

func TestRecoveringNodesYieldToASickOne(t *testing.T) {
	for want, fault := range map[Symptom]func(fakeCluster){
		SlowDisk: func(c fakeCluster) {
			c.setFsync(slow, 3)
			time.Sleep(15 * time.Second)
			c.setFsync(0, 3)
		},
		Flapping: func(c fakeCluster) {
			for range flapOutages {
				c.outage(3, 4, 3)
			}
		},
	} {
		run(t, func(t *testing.T, c fakeCluster) {
			for _, pause := range []time.Duration{15 * time.Second, 45 * time.Second, 15 * time.Second} { // the last backoff is 160 s
				c.setFsync(slow, 1, 2)
				time.Sleep(15 * time.Second)
				c.setFsync(0, 1, 2)
				time.Sleep(pause)
			}
			fault(c)
			for _, n := range c {
				require.Equal(t, map[base.NodeID]Symptom{3: want}, n.sick())
			}
			time.Sleep(2 * backoffMin)
			for _, n := range c {
				require.Equal(t, map[base.NodeID]Symptom{1: SlowDisk, 2: SlowDisk}, n.sick())
			}
		})
	}
}

func TestEveryNodeKnowsWhoOnlyWaitsForItsBackoff(t *testing.T) {
	for name, fault := range map[string]func(fakeCluster){
		"flapping": func(c fakeCluster) {
			for range flapOutages {
				c.outage(1, 2, 1)
			}
		},
		"poor contact": func(c fakeCluster) {
			c[2].congested.Store(&[]base.NodeID{1})
			time.Sleep(8 * interval)
			c[2].congested.Store(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c fakeCluster) {
				for range 2 { // the second backoff takes 40 s
					fault(c)
					require.False(t, c[3].findsRecovering(1))
					time.Sleep(backoffMin + 5*interval)
				}
				for id, n := range c {
					require.True(t, n.findsRecovering(1), "node %d", id)
				}
			})
		})
	}
}

func TestRecoveredClusterCausesNoIO(t *testing.T) {
	run(t, func(t *testing.T, c fakeCluster) {
		c.setFsync(slow, 1)
		time.Sleep(20 * time.Second)
		c.setFsync(time.Millisecond, 1)
		time.Sleep(20 * time.Second)
		for _, n := range c {
			require.Positive(t, n.io.Swap(0))
		}
		time.Sleep(time.Minute)
		for _, n := range c {
			require.Zero(t, n.io.Load())
		}
	})
}

func TestSchedulingDelayIsRelative(t *testing.T) {
	for peers, want := range map[time.Duration]Symptom{time.Millisecond: Starved, slowMin: ""} {
		j, now := judge{self: 1, live: []base.NodeID{2, 3}, peers: make(map[base.NodeID]*peer)}, time.Now()
		for _, id := range j.live {
			j.hear(Status{Node: id, Measured: true, Delay: peers}, now)
		}
		for range int(scoreMax) {
			j.observe(sample{fsync: slow, probed: true, scheduling: slow}, now)
		}
		sick := j.sick(now).all
		require.Equal(t, want, sick[1])
		require.False(t, j.slowDisk)
	}
}

func TestFencedNodeIsSickWhileItSaysSo(t *testing.T) {
	j, now := judge{self: 1, peers: make(map[base.NodeID]*peer)}, time.Now()
	j.hear(Status{Node: 3, Sick: map[base.NodeID]Symptom{3: SlowDisk, 2: Flapping}}, now)
	j.setLive([]base.NodeID{2}, now)
	sick := j.sick(now).all
	require.Equal(t, map[base.NodeID]Symptom{3: SlowDisk}, sick)
	sick = j.sick(now.Add(statusLifetime)).all
	require.Empty(t, sick)
}

package slownodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
)

const (
	// pollTimeout is the time after which a peer counts as absent. It is Raft's shortest election timeout.
	pollTimeout = 500 * time.Millisecond
	// probeSyncs is the number of fsyncs in a probe. The first may only join one that is about to end.
	probeSyncs = 2
	// slowProbeInterval is the time between probes while the peers are slow too, so that probes add little load.
	slowProbeInterval = 5 * interval
)

// Node is a Monitor's access to its node.
type Node interface {
	// Peers returns the other nodes that are not fenced. It does not block.
	Peers() []base.NodeID
	// Exchange calls Serve on a peer.
	Exchange(ctx context.Context, with base.NodeID, own Status) (Status, error)
	// Behind returns Lagging, FullDisk or "". A replica that has not caught up when ctx ends lags.
	Behind(ctx context.Context) Symptom
	// RoundTrip returns the time in which the node reaches a majority, or 0 if that is unknown. It does not block.
	RoundTrip() time.Duration
	// Unsteady returns the running peers with which a connection has broken since the last call, or calls time out.
	// It does not block.
	Unsteady() []base.NodeID
	// Congested returns the peers whose link does not carry in time what this node sends. It does not block.
	Congested() []base.NodeID
	// CutOff returns the running peers whose link with this node is cut. It does not block.
	CutOff() []base.NodeID
	// Writes returns the meter of the Raft log's fsyncs.
	Writes() *base.Meter
	// Sync performs one fsync.
	Sync() error
}

// Options configures a Monitor. All fields are required.
type Options struct {
	Self   base.NodeID
	Dir    string
	Node   Node
	Faults *statelog.Log
	// Judged is called after each sample and each exchange, when the Verdicts may have changed. Calls can overlap.
	Judged func()
}

// Monitor measures a node, compares it with its peers, and publishes its Verdicts. It is safe for concurrent use.
type Monitor struct {
	o        Options
	probes   base.Meter
	lastSync atomic.Int64  // see Status.LastSync
	probeNow chan struct{} // capacity 1; never closed
	verdicts atomic.Pointer[Verdicts]

	mu        sync.Mutex
	judge     judge
	probed    time.Time // when sample last started a probe
	resting   bool      // the last probe stands for the current interval too
	announced bool      // the peers have a Status that needs an update
}

// NewMonitor returns a Monitor that has no samples until Run.
func NewMonitor(o Options) *Monitor {
	m := &Monitor{o: o, probeNow: make(chan struct{}, 1), judge: judge{self: o.Self, dir: o.Dir, peers: make(map[base.NodeID]*peer)}}
	m.verdicts.Store(new(Verdicts))
	return m
}

// Verdicts returns the latest verdicts. It does not block.
func (m *Monitor) Verdicts() *Verdicts { return m.verdicts.Load() }

// Run samples the node until ctx ends. It then waits for a running fsync.
func (m *Monitor) Run(ctx context.Context) {
	var prober sync.WaitGroup
	defer prober.Wait()
	prober.Go(func() { m.probe(ctx) })
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for due := time.Now().Add(interval); ; {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		woke := scheduled()
		if announce := m.sample(ctx, woke.Sub(due)); announce {
			m.poll(ctx, nil)
		}
		pause := max(interval-time.Since(woke), interval/2)
		due = time.Now().Add(pause)
		timer.Reset(pause)
	}
}

// scheduled returns the time once the goroutine has waited for a CPU like any other. Go runs a goroutine that a timer wakes
// ahead of the others, so the timer alone does not show that the host program keeps every CPU busy.
func scheduled() time.Time {
	runtime.Gosched()
	return time.Now()
}

// probe has its own goroutine, because the disk may hang.
func (m *Monitor) probe(ctx context.Context) {
	for {
		select {
		case <-m.probeNow:
		case <-ctx.Done():
			return
		}
		for i := 0; i < probeSyncs && ctx.Err() == nil; i++ {
			began := m.probes.Begin()
			err := m.o.Node.Sync()
			m.lastSync.Store(int64(time.Since(began)))
			m.probes.End(began)
			if err != nil {
				m.o.Faults.Logger().Debug("disk probe failed", "err", err) // the store reports a full or failed disk
			}
		}
	}
}

// sample judges the past interval, and reports whether the peers need this node's status.
func (m *Monitor) sample(ctx context.Context, scheduling time.Duration) (announce bool) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	s := sample{scheduling: scheduling, behind: m.o.Node.Behind(ctx), roundTrip: m.o.Node.RoundTrip(), unsteady: m.o.Node.Unsteady()}
	s.congested, s.cutOff = m.o.Node.Congested(), m.o.Node.CutOff()
	var wrote bool
	s.writes, wrote = m.o.Node.Writes().Take()
	s.fsync, s.probed = m.probes.Take()
	s.lastSync = time.Duration(m.lastSync.Load())
	m.update(func(j *judge, now time.Time) {
		if m.resting && !s.probed {
			s.fsync, s.probed = j.last.fsync, j.last.probed
		}
		j.observe(s, now)

		// If the disk has long been slow, and so have those of the peers, further probes would only add to its load. They
		// become rare, until a real write is fast again.
		slowLikePeers := j.diskScore == scoreMax && j.score == 0
		recovered := wrote && s.writes < slowMin && m.o.Node.Writes().Stalled() == 0
		m.resting = slowLikePeers && !recovered && now.Sub(m.probed) < slowProbeInterval
		if j.needsProbes(now) && !m.resting {
			m.probed = now
			base.Signal(m.probeNow)
		}

		// One more status follows the last news, so that the peers learn at once that it is over.
		news := j.hasNews(now)
		announce, m.announced = news || m.announced, news
	})
	return announce
}

// Deposed reports that peers have lost leaderships. It blocks while it checks whether they have failed.
func (m *Monitor) Deposed(ctx context.Context, nodes []base.NodeID) {
	// After a transfer, which is the usual reason, the node responds at once, and no other has to be asked.
	quick, cancel := context.WithTimeout(ctx, slowMin)
	defer cancel()
	for _, id := range m.o.Node.Peers() {
		if slices.Contains(nodes, id) && !m.exchange(quick, id) {
			m.poll(ctx, nodes)
			return
		}
	}
}

// poll exchanges statuses with all peers.
func (m *Monitor) poll(ctx context.Context, deposed []base.NodeID) {
	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, pollTimeout+4*m.o.Node.RoundTrip()) // enough for a new connection
	defer cancel()
	var calls sync.WaitGroup
	for _, id := range m.o.Node.Peers() {
		calls.Go(func() { m.exchange(limited, id) })
	}
	calls.Wait()
	// While this node's own disk stalls, Raft loses its leaders although they are fine.
	if ctx.Err() == nil && !m.stalled() {
		cut := m.o.Node.CutOff()
		m.update(func(j *judge, now time.Time) { j.observePoll(deposed, cut, began, now) })
	}
}

// exchange reports whether the peer has responded, and is not stalled.
func (m *Monitor) exchange(ctx context.Context, id base.NodeID) bool {
	s, err := m.o.Node.Exchange(ctx, id, m.status())
	if err != nil {
		m.o.Faults.Logger().Debug("health poll failed", "peer", id, "err", err)
		m.update(func(j *judge, now time.Time) { j.peer(id).missed = now })
		return false
	}
	m.hear(s)
	return !s.Stalled
}

// Serve records a peer's status, and returns this node's. It does not wait for the disk.
func (m *Monitor) Serve(_ context.Context, s Status) (Status, error) {
	m.hear(s)
	return m.status(), nil
}

func (m *Monitor) hear(s Status) {
	m.update(func(j *judge, now time.Time) {
		if s.Suspicious && !j.needsProbes(now) {
			base.Signal(m.probeNow) // the peer's next sample needs this node's fsync time
		}
		j.hear(s, now)
	})
}

func (m *Monitor) stalled() bool { return m.o.Node.Writes().Stalled() >= slowDiskMin }

func (m *Monitor) status() Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.judge.status(time.Now())
	s.Stalled = m.stalled()
	return s
}

// sickKey identifies a sick node in Options.Faults.
type sickKey base.NodeID

// update changes the judge, and then publishes and logs its verdicts.
func (m *Monitor) update(change func(j *judge, now time.Time)) {
	defer m.o.Judged()
	m.mu.Lock()
	defer m.mu.Unlock()
	j, now := &m.judge, time.Now()
	j.setLive(m.o.Node.Peers(), now)
	change(j, now)

	before, sick := m.Verdicts(), j.sick(now)
	v := &Verdicts{Sick: sick.all, Acute: sick.acute, Distant: j.distant(now), SlowDirs: j.slowDirs(now),
		RoundTrip: cmp.Or(j.last.roundTrip, before.RoundTrip), SlowQuorum: j.slowQuorum(m.stalled(), now), Doublings: j.doublings(now)}
	m.verdicts.Store(v)
	m.logLocked(before, v)
}

// logLocked logs the beginning and the end of each verdict.
func (m *Monitor) logLocked(before, v *Verdicts) {
	j := &m.judge
	if message := "disk is slow"; j.slowDisk {
		m.o.Faults.Begin(slog.LevelWarn, message, "", fmt.Errorf("an fsync takes %v", j.last.fsync.Round(time.Millisecond)), message, "dir", j.dir)
	} else {
		m.o.Faults.End(message)
	}
	if message := "node is distant; moving its leaderships to other nodes"; slices.Contains(v.Distant, j.self) {
		m.o.Faults.Begin(slog.LevelWarn, message, "", fmt.Errorf("a round trip takes %v", j.last.roundTrip.Round(time.Millisecond)), message)
	} else {
		m.o.Faults.End(message)
	}
	for id, why := range v.Sick {
		if why != before.Sick[id] {
			m.o.Faults.Begin(slog.LevelWarn, sickKey(id), string(why), errors.New(string(why)), "node is sick; moving its work to other nodes", "sick", id)
		}
	}
	for id := range before.Sick {
		if v.Sick[id] == "" {
			m.o.Faults.End(sickKey(id))
		}
	}
}

// Alerts describes the sick and the distant nodes. The texts are equal on all nodes, so that clients can merge them.
func (m *Monitor) Alerts() (alerts []string) {
	v := m.Verdicts()
	sick := v.Sick
	for _, id := range slices.Sorted(maps.Keys(sick)) {
		if sick[id] != FullDisk { // which has its own alert
			alerts = append(alerts, fmt.Sprintf("node %d is sick: %s; other nodes do its work until it has stayed healthy for a while", id, sick[id]))
		}
	}
	for _, id := range v.Distant {
		alerts = append(alerts, fmt.Sprintf("node %d is distant: its round trips take %v or longer, so closer nodes lead; check its network unless it is meant to be remote", id, slowMin))
	}
	return alerts
}

// DiskAlerts is like Alerts for the slow disks, whether or not their nodes are sick.
func (m *Monitor) DiskAlerts() (alerts []string) {
	dirs := m.Verdicts().SlowDirs
	for _, id := range slices.Sorted(maps.Keys(dirs)) {
		alerts = append(alerts, fmt.Sprintf("slow disk: fsyncs in %s on node %d take %v or longer; check the volume and its I/O limits", dirs[id], id, slowDiskMin))
	}
	return alerts
}

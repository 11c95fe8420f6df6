package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/history"
)

// nemesisFault is a fault for a three-node cluster. do injects the fault, waits, and heals it.
type nemesisFault struct {
	name string
	do   func(r *torture)
}

// nemesisFaults lists all faults.
var nemesisFaults = []nemesisFault{
	{beginStandalone, func(*torture) {}}, // runs before all other faults
	{"kill-leader", (*torture).killLeader},
	{"kill-all", (*torture).killAll},
	{"kill-two", (*torture).killTwo},
	{"pause-write-power-fail", (*torture).pauseWritePowerFail},
	{"restart", (*torture).restartOne},
	{"isolate", (*torture).isolateOne},
	{"isolate-leader", (*torture).isolateLeader},
	{"one-way", (*torture).cutOneWay},
	{"chain", (*torture).chain},
	{"ring", (*torture).ring},
	{"slow", (*torture).slow},
	{"break", (*torture).breakConnections},
	{"reject", (*torture).rejectConnections},
	{"mix-messages", (*torture).mixMessages},
	{"full-disk", (*torture).fullDisk},
	{"failing-fsync", (*torture).failingFsync},
	{"hanging-fsync", (*torture).hangingFsync},
	{"slow-disk", (*torture).slowDisk},
	{"slow-disks", (*torture).slowDisks},
	{"cut-link", (*torture).cutLink},
	{"flap", (*torture).flap},
	{"wipe", (*torture).wipe},
	{"interrupt-transfer", (*torture).interruptTransfers},
	{"replace-node", (*torture).replaceNode},
	{"replace-dead", (*torture).replaceDead},
	{"add-partition", (*torture).addPartition},
	{"replication-factor", (*torture).replicationFactor},
	{"damage", (*torture).damage},
	{"old-disk", (*torture).rolledBackDisk},
	{"old-copy", (*torture).staleDir},
	{"clock", (*torture).jumpClock},
	{"kill-deciding", (*torture).killDeciding},
	{"move-coordinators", (*torture).moveCoordinators},
	{"rebuild-amid-transaction", (*torture).rebuildDuringTransaction},
	{"late-requests", (*torture).lateRequests},
	{"backup", (*torture).backup},
	{"rot", (*torture).rot},
	{"flap-and-die", (*torture).flapAndDie},
	{"lose-majority", (*torture).loseQuorum},
	{"long-absence", (*torture).longAbsence},
	{bucketFaultPrefix + "down", (*torture).bucketDown},
	{bucketFaultPrefix + "slow", (*torture).bucketSlow},
	{bucketFaultPrefix + "lossy", (*torture).bucketLossy},
}

// chosenFaults returns the faults selected by the flags.
func chosenFaults(t *testing.T) []nemesisFault {
	if *tortureFaults == "" {
		return nemesisFaults
	}
	chosen := strings.Split(*tortureFaults, ",")
	faults := slices.DeleteFunc(slices.Clone(nemesisFaults), func(f nemesisFault) bool { return !slices.Contains(chosen, f.name) })
	if len(faults) != len(chosen) {
		t.Fatalf("of the faults %q some are unknown", chosen)
	}
	return faults
}

// nemesis injects one fault after another until the time is up.
func (r *torture) nemesis() {
	until := time.Now().Add(r.duration)
	ended := func() bool { return r.t.Failed() || r.duration > 0 && !time.Now().Before(until) }
	r.hold(500)
	// Run every fault once in random order, and repeat while time remains.
	for again := true; again && !ended(); again = r.duration > 0 {
		for _, i := range r.rng.Perm(len(r.faults)) {
			if ended() {
				break
			}
			begun := time.Now()
			r.faults[i].do(r)
			r.h.Note("nemesis", history.Heal{Within: healWithin})
			if *tortureLog {
				r.t.Logf("%s took %v", r.faults[i].name, time.Since(begun))
			}
			r.hold(400)
		}
	}
}

func (r *torture) fault(format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	r.h.Note("nemesis", history.Fault{What: what})
	if *tortureLog {
		r.t.Log(what)
	}
}

// hold lets the clients run for between ms and 2*ms milliseconds.
func (r *torture) hold(ms int) { r.pause(time.Duration(ms+r.rng.IntN(ms)) * time.Millisecond) }

// randomNode returns a random node.
func (r *torture) randomNode() int { return r.nodes[r.rng.IntN(len(r.nodes))] }

// others returns the two nodes other than id, in random order.
func (r *torture) others(id int) (int, int) {
	i := slices.Index(r.nodes, id)
	a, b := r.nodes[(i+1)%3], r.nodes[(i+2)%3]
	if r.rng.IntN(2) == 0 {
		return b, a
	}
	return a, b
}

func (r *torture) unsynced() int { return []int{0, 50, 100}[r.rng.IntN(3)] }

func (r *torture) leader() int { return r.c.Leader(tortureTopic, r.rng.Int32N(r.partitions.Load())) }

func (r *torture) killLeader() {
	id, unsynced := r.leader(), r.unsynced()
	r.fault("crash node %d, a leader, keeping %d%% of unsynced data", id, unsynced)
	r.c.Crash(unsynced, id)
	r.hold(1000)
	r.c.Start(id)
}

func (r *torture) killAll() {
	unsynced := r.unsynced()
	r.fault("crash all nodes, keeping %d%% of unsynced data", unsynced)
	r.c.Crash(unsynced, r.nodes...)
	r.hold(50)
	r.c.Start(r.nodes...)
}

func (r *torture) killTwo() {
	a, b := r.others(r.randomNode())
	unsynced := r.unsynced()
	r.fault("crash nodes %d and %d, keeping %d%% of unsynced data", a, b, unsynced)
	r.c.Crash(unsynced, a, b)
	r.hold(500)
	r.c.Start(a, b)
}

// pauseWritePowerFail writes to a quorum of two while the third node is unavailable. One writer
// then loses power and the other becomes unavailable, which leaves the crashed node and the node
// that missed the writes.
func (r *torture) pauseWritePowerFail() {
	paused := r.randomNode()
	failed, away := r.others(paused)
	r.fault("node %d is isolated; then node %d loses power and node %d is isolated instead", paused, failed, away)
	r.c.Isolate(paused)
	r.hold(1000)
	r.c.Kill(failed)
	r.c.Isolate(away)
	r.c.Rejoin(paused)
	r.c.Start(failed) // forms a quorum with the node that missed the writes
	r.hold(1000)
	r.c.Rejoin(away)
}

func (r *torture) restartOne() {
	id := r.randomNode()
	r.fault("restart node %d", id)
	r.c.Restart(id)
}

func (r *torture) isolateOne() {
	id := r.randomNode()
	r.fault("isolate node %d", id)
	r.c.Isolate(id)
	r.hold(2000)
	r.c.Heal()
}

func (r *torture) isolateLeader() {
	id := r.leader()
	a, b := r.others(id)
	r.fault("partition node %d, a leader, from the other nodes but not from clients", id)
	r.c.Network().Partition([]string{r.c.Host(id)}, []string{r.c.Host(a), r.c.Host(b)})
	r.hold(2000)
	r.c.Heal()
}

func (r *torture) cutOneWay() {
	from := r.randomNode()
	to, other := r.others(from)
	r.fault("drop traffic from node %d to node %d", from, to)
	r.c.Network().CutOneWay(r.c.Host(from), r.c.Host(to))
	if r.rng.IntN(2) == 0 {
		r.fault("drop traffic from node %d to node %d", from, other)
		r.c.Network().CutOneWay(r.c.Host(from), r.c.Host(other))
	}
	r.hold(2000)
	r.c.Heal()
}

func (r *torture) chain() {
	id := r.randomNode()
	a, b := r.others(id)
	r.fault("nodes %d and %d can reach only node %d", a, b, id)
	r.c.Network().Chain(r.c.Host(a), r.c.Host(id), r.c.Host(b))
	r.hold(2000)
	r.c.Heal()
}

func (r *torture) ring() {
	id := r.randomNode()
	a, b := r.others(id)
	r.fault("each of nodes %d, %d and %d can send only to the next", id, a, b)
	r.c.Network().OneWayRing(r.c.Host(id), r.c.Host(a), r.c.Host(b))
	r.hold(1000)
	r.c.Heal()
}

func (r *torture) slow() {
	l := faultnet.Conditions{Latency: time.Duration(1+r.rng.IntN(30)) * time.Millisecond, Jitter: time.Duration(r.rng.IntN(20)) * time.Millisecond}
	if r.rng.IntN(2) == 0 {
		l.BytesPerSecond = 200_000
	}
	r.fault("slow links: %+v", l)
	r.c.Network().SlowAll(l)
	r.hold(2000)
	r.c.Network().Fast()
}

func (r *torture) breakConnections() {
	r.fault("connections break")
	r.c.Network().SlowAll(faultnet.Conditions{BreakChance: 0.01})
	r.hold(1500)
	r.c.Network().Fast()
	r.c.Network().ResetAll()
}

// rejectConnections makes a live leader look like a killed process, to one follower or to both.
func (r *torture) rejectConnections() {
	id := r.leader()
	a, b := r.others(id)
	for _, other := range []int{a, b}[:1+r.rng.IntN(2)] {
		r.fault("connections between node %d, a leader, and node %d are reset and refused", id, other)
		r.c.Network().Reject(simcluster.HostName(id), simcluster.HostName(other))
		r.c.Network().Reject(simcluster.HostName(other), simcluster.HostName(id))
		r.c.Network().Reset(simcluster.HostName(id), simcluster.HostName(other))
	}
	r.hold(1000)
	r.c.Heal()
}

func (r *torture) fullDisk() {
	id := r.randomNode()
	r.fault("the disk of node %d is full", id)
	r.c.Disk(id).Fill()
	r.hold(1500)
	r.c.Disk(id).Repair()
	r.c.Restart(id)
}

func (r *torture) failingFsync() {
	id := r.randomNode()
	r.fault("fsyncs of node %d fail", id)
	r.c.Disk(id).FailSync()
	r.hold(1500)
	r.c.Disk(id).Repair()
	r.c.Restart(id)
}

func (r *torture) hangingFsync() {
	id := r.randomNode()
	r.fault("fsyncs of node %d hang", id)
	r.c.Disk(id).HangSync()
	r.hold(2000)
	r.c.Disk(id).Repair()
}

func (r *torture) wipe() {
	id := r.randomNode()
	r.fault("node %d loses its disk", id)
	r.c.Wipe(id)
	r.hold(500)
	r.rebuild(id, r.disturbance(id))
}

// rebuild starts a wiped node and waits until its replicas are rebuilt.
func (r *torture) rebuild(id int, disturb func(context.Context) error) {
	r.c.Start(id)
	// No other node may lose its disk until the rebuild completes, or two of three replicas would
	// be gone.
	wait := r.disturb(disturb)
	r.eventually("lost replicas are replaced", func(ctx context.Context, _ *leat.Log) error {
		info, err := r.c.Node(id).ClusterInfo(ctx)
		return errors.Join(err, isSettled(info))
	})
	wait()
}

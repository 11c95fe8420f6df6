package bench

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/test/testenv"
)

// forwarder is an edge whose numbered records are copied to a hub through a flakyLink. Its methods fail the test on errors.
type forwarder interface {
	write(first, n int)
	limit(records int) // makes the edge keep only about that many records
	recreate()         // deletes the edge's topic or stream, and creates it again
	backUp()
	restore()      // restarts the edge from the backup
	copied() []int // the numbers at the hub
	status() forwardStatus
}

// forwardStatus is what a system reports about its copy.
type forwardStatus struct {
	lag    int64 // -1 if unknown
	lost   int64
	failed bool   // the status has an error
	detail string // only logged
}

// forwardOutcome is what a system did in a fault.
type forwardOutcome struct {
	lost       bool  // some records did not reach the hub
	unreported int64 // how many of them the status does not count
	// At the end of the outage:
	lagZero, failed bool
}

const (
	// forwardOutage exceeds the 10 s after which NATS considers a source inactive.
	forwardOutage = 20 * time.Second
	// forwardWait is how long a system has to copy the last record. NATS can wait 30 s for a request that it sent
	// during the outage, and then back off.
	forwardWait = 75 * time.Second
)

// TestStoreAndForward compares leat's mirror with a NATS leaf node whose stream a hub sources or mirrors. It asserts
// what docs/reference/comparison.md says about them.
//
// In each case the hub has records 0 to 19 when the link fails. The edge then writes 20 to 49.
func TestStoreAndForward(t *testing.T) {
	testenv.SoakOnly(t, "waits for real timeouts")
	systems := []struct {
		name string
		open func(*testing.T) (forwarder, *flakyLink)
	}{{"leat", newLeatForwarder}, {"nats-source", newNATSSource}, {"nats-mirror", newNATSMirror}}
	var running sync.WaitGroup // unlike t.Parallel, it is not limited to the number of cores
	defer running.Wait()
	for _, c := range []forwardCase{
		{name: "limit", after: func(f forwarder) { f.limit(10) }, want: [3]forwardOutcome{
			{lost: true, failed: true}, {lost: true, unreported: 20, lagZero: true}, {lost: true, lagZero: true}}},
		{name: "recreated", before: forwarder.recreate, want: [3]forwardOutcome{
			{failed: true}, {lagZero: true}, {lost: true, unreported: 20, lagZero: true}}},
		{name: "restored", backUp: true, before: forwarder.restore, want: [3]forwardOutcome{
			{failed: true}, {lost: true, unreported: 10, lagZero: true}, {lost: true, unreported: 10, lagZero: true}}},
		{name: "stalled", silent: true, want: [3]forwardOutcome{
			{failed: true}, {lagZero: true}, {lagZero: true}}},
	} {
		for i, system := range systems {
			running.Go(func() {
				t.Run(c.name+"/"+system.name, func(t *testing.T) {
					f, link := system.open(t)
					if got := c.run(t, f, link, c.want[i].failed); got != c.want[i] {
						t.Errorf("got %+v, want %+v", got, c.want[i])
					}
				})
			})
		}
	}
}

// forwardCase is a fault during an outage.
type forwardCase struct {
	name          string
	backUp        bool              // after record 9
	silent        bool              // the link drops data instead of closing connections
	before, after func(forwarder)   // called before and after the writes of the outage; may be nil
	want          [3]forwardOutcome // of leat, a NATS source and a NATS mirror
}

// run returns the outcome of the case. With awaitError, the outage also lasts until the system reports an error.
func (c forwardCase) run(t *testing.T, f forwarder, link *flakyLink, awaitError bool) forwardOutcome {
	for _, first := range []int{0, 10} {
		if f.write(first, 10); !arrives(f, first+9) {
			t.Fatalf("record %d was not copied: %+v", first+9, f.status())
		}
		if first == 0 && c.backUp {
			f.backUp()
		}
	}
	link.interrupt(c.silent)
	if c.before != nil {
		c.before(f)
	}
	// The records trickle in. leat's mirror could fetch a burst at once, and would then copy it despite a limit.
	for number := 20; number < 50; number++ {
		f.write(number, 1)
		time.Sleep(forwardOutage / 2 / 30)
	}
	if c.after != nil {
		c.after(f)
	}
	time.Sleep(forwardOutage / 2)
	during := f.status()
	for began := time.Now(); awaitError && !during.failed && time.Since(began) < forwardWait; during = f.status() {
		time.Sleep(200 * time.Millisecond)
	}
	link.restore()
	returned := time.Now()
	if !arrives(f, 49) {
		t.Errorf("the copy did not resume within %v", forwardWait)
	}
	took := time.Since(returned)
	time.Sleep(time.Second) // the status may follow the copy
	end, copied := f.status(), f.copied()
	t.Logf("in the outage: %+v\nresumed after %.1f s\nin the end: %+v\nthe hub has %v", during, took.Seconds(), end, copied)
	slices.Sort(copied)
	missing := int64(50 - len(slices.Compact(copied)))
	return forwardOutcome{lost: missing > 0, unreported: missing - end.lost, lagZero: during.lag == 0, failed: during.failed}
}

// arrives reports whether the hub receives a record within forwardWait.
func arrives(f forwarder, number int) bool {
	for began := time.Now(); time.Since(began) < forwardWait; time.Sleep(200 * time.Millisecond) {
		if slices.Contains(f.copied(), number) {
			return true
		}
	}
	return false
}

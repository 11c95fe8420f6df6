package unattended

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/testenv"
)

const (
	day  = 24 * time.Hour
	year = 365 * day

	// The limits for one machine at the end of an idle period.
	idleFileBytes    = 3 << 20   // Pebble's manifests and log, and garbage that is too little to reclaim
	keptBytes        = 256       // more for each deposit and job: the program keeps a record or a row of it forever
	idleHeapBytes    = 100 << 20 // caches, memtables, the queues of Raft and the simulated disk
	idleWrittenBytes = 256 << 10 // in a month
	// goroutineSlack is how many more goroutines may run than after the first idle period. Nodes connect on demand.
	goroutineSlack = 20
)

// The tests measure the process's heap, so they do not run in parallel.

func TestStandalone(t *testing.T) { simulate(t, 1) }

func TestCluster(t *testing.T) {
	testenv.SoakOnly(t, "repeats TestStandalone on three nodes")
	simulate(t, 3)
}

// simulation is a run of the schedule.
type simulation struct {
	model
	goroutines int // after the first idle period
	losses     int // of the machine
}

func simulate(t *testing.T, n int) {
	seed, cycles := testenv.Seed(), testenv.Size(1, 8)
	synctest.Test(t, func(t *testing.T) {
		machines := newMachines(t, fakeclock.Running(t), n, seed)
		machines.start()
		s := &simulation{model: model{program: newProgram(machines), bytes: rand.NewChaCha8([32]byte{}), rng: rand.New(rand.NewPCG(seed, 0)),
			balances: make(map[string]int), jobs: make(map[string]jobKind)}}
		s.launch()
		defer s.end()
		for range cycles {
			s.cycle(2 * year / time.Duration(cycles))
		}
		require.GreaterOrEqual(t, s.clock.Elapsed(), 2*year)
	})
}

func (s *simulation) end() {
	s.logWarnings()
	s.cancel()
	s.running.Wait()
	s.stop()
}

// cycle runs each incident once, in a random order, and then fills the disk. It lasts at least d.
func (s *simulation) cycle(d time.Duration) {
	ends := s.clock.Elapsed() + d
	incidents := []func(){s.failingJobs, s.restart, s.downtime, s.clockJumps}
	if s.cluster == nil {
		incidents = append(incidents, s.shortOutage, s.machineLoss)
	}
	if s.cluster == nil || testenv.Size(false, true) { // a cluster's minutes are expensive
		incidents = append(incidents, s.longOutage, s.unreliableBucket, s.dialedProgram)
	}
	for _, i := range s.rng.Perm(len(incidents)) {
		s.burst()
		incidents[i]()
		s.awaitWork(plain)
	}
	s.burst()
	s.idle(0)
	s.fullDisk()
	s.idle(ends - s.clock.Elapsed())
}

// burst writes to every topic, and waits until the program has caught up.
func (s *simulation) burst() {
	for range 1 + s.rng.IntN(4) {
		s.addEvents()
		require.NoError(s.t, s.addSessions())
		s.addJobs(chunk, job{Kind: delayed, NotBefore: s.clock.Now().Add(20 * day)})
	}
	s.addToArchive()
	s.addJobs(10, job{Kind: plain})
	s.addJobs(3, job{Kind: flaky})
	s.awaitWork(plain, flaky)
}

// failingJobs checks that jobs which snooze, hang and fail delay no others, and that they are visible.
func (s *simulation) failingJobs() {
	s.begin("failing jobs")
	s.journal.take()
	s.addJobs(48, job{Kind: snoozing, Until: s.clock.Elapsed() + time.Hour}) // enough to keep all workers busy
	time.Sleep(5 * jobTime)
	s.addJobs(10, job{Kind: plain})
	s.awaitWork(plain)
	s.skip(7, 9*time.Minute) // each is less than the timeout of a job
	s.awaitWork(snoozing)

	deadLetters := s.sum(func(m leat.Metrics) int64 { return m.Queues.Dead })
	s.addJobs(1, job{Kind: poison})
	s.addJobs(1, job{Kind: hanging, Until: s.clock.Elapsed() + 5*day})
	time.Sleep(time.Second)
	s.skip(26, 90*time.Minute) // the timeout and the backoff of all attempts
	s.addJobs(10, job{Kind: plain})
	s.awaitWork(plain, poison)
	require.Greater(s.t, s.sum(func(m leat.Metrics) int64 { return m.Queues.Dead }), deadLetters)
	for _, event := range []string{"the poison job failed", "dead letter", "ignores its context"} {
		assert.True(s.t, s.journal.has(queue, event), "no warning with the queue's name and %q", event)
	}
}

// restart stops the program for a few minutes, after compaction has removed the first of two writes
// that the watchers have not read.
func (s *simulation) restart() {
	s.begin("restart")
	s.cancel()
	s.running.Wait()
	key := s.newKey(watched[:1])
	for range 2 {
		require.NoError(s.t, s.write([]leat.Record{{Topic: sessions, Key: key, Value: s.noise(valueBytes)}}))
	}
	s.skip(3, 6*time.Minute)
	s.stop()
	s.start()
	s.launch()
}

// downtime cuts the power for a month, while the program has unfinished work.
func (s *simulation) downtime() {
	s.begin("downtime")
	s.addJobs(10, job{Kind: plain})
	s.cancel()
	s.losePower()
	s.running.Wait()
	s.clock.Advance(time.Duration(30+s.rng.IntN(15)) * day)
	s.start()
	s.launch()
	s.awaitWork(plain)

	// The Log also runs for a while without the program.
	s.cancel()
	s.running.Wait()
	s.skip(4, 3*day)
	s.launch()
}

// dialedProgram moves the program to another process, which keeps running while the machines restart and lose power.
func (s *simulation) dialedProgram() {
	s.begin("dialed program")
	move := func(to *leat.Log) {
		s.cancel()
		s.running.Wait()
		s.dialed = to
		s.launch()
	}
	l := s.dial(s.clock)
	defer func() { assert.NoError(s.t, l.Close()) }()
	move(l)
	defer move(nil)
	s.burst() // all loops have started afterwards
	for _, halt := range []func(){s.stop, s.losePower} {
		s.addEvents()
		require.NoError(s.t, s.addSessions())
		s.addJobs(10, job{Kind: plain})
		halt()
		time.Sleep(pick(s.rng, 0, time.Minute)) // longer than calls wait for a server
		s.clock.Advance(pick(s.rng, 0, 6*time.Hour))
		s.start()
		s.awaitWork(plain)
	}
	s.addEvents()
	s.awaitWork(plain)
	s.await(s.checkArchive)
}

func (s *simulation) clockJumps() {
	s.begin("clock jumps")
	for _, d := range []time.Duration{-time.Hour, 10 * day, -10 * day} {
		s.clock.Jump(d)
		s.skip(3, 40*time.Minute) // watchers learn of expired rows after the grace period
		s.addJobs(10, job{Kind: plain})
		s.addEvents()
		s.awaitWork(plain)
	}
}

// fullDisk fills the disks with rows. Their expiry must free the space.
func (s *simulation) fullDisk() {
	s.begin("full disk")
	s.journal.take()
	for written := int64(0); ; written += chunk * valueBytes {
		err := s.addSessions()
		if errors.Is(err, leat.ErrDiskFull) {
			break
		}
		require.NoError(s.t, err)
		require.Less(s.t, written, diskBytes, "the disk does not fill")
		time.Sleep(50 * time.Millisecond)
	}
	s.await(func() error {
		if !s.journal.has("disk full") {
			return errors.New("no warning about the full disk")
		}
		return nil
	})
	s.skip(6, sessionTTL/2)
	s.await(s.addSessions)
	s.burst()
}

// idle lets at least two months pass without writes, and checks the resources that remain in use.
func (s *simulation) idle(d time.Duration) {
	s.begin("idle")
	s.skip(4, 8*day) // all delays end
	s.awaitWork(plain, flaky, poison, hanging, snoozing, delayed)
	s.skip(6, 2*day) // retention, the TTL and the retention of tombstones end
	s.skip(4, 2*day) // the last snapshot may be postponed for a week, and space returns in several passes
	s.awaitWork()
	written := func(m leat.Metrics) int64 { return m.Storage.WALBytes + m.Storage.CompactedBytes }
	before, requests := s.sum(written), s.requests()
	s.setFault(s.onlyReads)
	s.skip(4, max(d, 30*day)/4)
	s.setFault(nil)
	machines := int64(len(s.disks))
	require.LessOrEqual(s.t, s.sum(written)-before, machines*idleWrittenBytes, "an idle Log writes")
	if s.cluster == nil {
		requests += 4 * verificationRequests
	} else {
		requests += 4 * machines // each node looks for a clone
		requests += 2            // some runs read one segment of each partition of deposits; the cause is unknown
	}
	require.LessOrEqual(s.t, s.requests(), requests, "the requests of an idle Log")

	s.await(s.checkDisks)
	s.await(s.checkBucket)
	s.await(s.checkArchive)
	s.syncDirs()
	var used int64
	for _, d := range s.disks {
		used += d.Used()
	}
	runtime.GC()
	runtime.GC() // empties the pools
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	heap, goroutines := int64(memory.HeapAlloc)/machines, runtime.NumGoroutine()
	s.t.Logf("each machine uses %d KiB of disk and %d MiB of heap; %d goroutines run", used/machines>>10, heap>>20, goroutines)
	require.LessOrEqual(s.t, heap, int64(idleHeapBytes), "heap")
	if s.goroutines == 0 {
		s.goroutines = goroutines
	}
	require.LessOrEqual(s.t, goroutines, s.goroutines+len(s.disks)*goroutineSlack, "goroutines")
}

// kept returns the number of deposits and jobs.
func (s *simulation) kept() int {
	kept := len(s.jobs)
	for _, n := range s.balances {
		kept += n
	}
	return kept
}

// checkDisks returns an error if a machine's files are larger than the live data explains, or if it has
// allocated more space than its files explain.
func (s *simulation) checkDisks() error {
	kept := s.kept()
	for i, d := range s.disks {
		m := s.log(i).Metrics().Storage
		if m.DiskBytes > idleFileBytes+keptBytes*int64(kept) {
			return fmt.Errorf("machine %d has %d KiB of files for %d deposits and jobs: %+v", i+1, m.DiskBytes>>10, kept, m)
		}
		// The reserve aims at 1 MiB and twice the database, and may exceed that by a quarter and one of its
		// files. Up to six files of the write-ahead log each have one step preallocated.
		reserve, wal := (1<<20+2*m.DiskBytes)*5/4+diskBytes/512, 6*diskBytes/256
		if d.Used() > m.DiskBytes+reserve+wal {
			return fmt.Errorf("machine %d uses %d KiB of its disk for %d KiB of files", i+1, d.Used()>>10, m.DiskBytes>>10)
		}
	}
	return nil
}

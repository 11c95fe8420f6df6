package tuning

import (
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// granter lets Pebble run as many compactions as its options allow. It replaces
// Pebble's equivalent scheduler, whose goroutine, and everything that it references, leaks when
// Open fails.
//
// Only the scheduler's goroutine issues grants. Every request is denied and wakes the goroutine, as
// does every finished compaction. The goroutine then checks for waiting compactions, which include
// all denied earlier. This avoids the lost wakeups that are possible when two code paths issue
// grants and each relies on the other.
type granter struct {
	poke chan struct{} // capacity 1: a compaction may be waiting, or a slot may be free
	stop chan struct{} // closed by Unregister
	wg   sync.WaitGroup

	db      pebble.DBForCompaction // set by Register
	running atomic.Int32           // incremented only by the goroutine

	stopOnce sync.Once
}

var (
	_ pebble.CompactionScheduler   = (*granter)(nil)
	_ pebble.CompactionGrantHandle = (*granter)(nil)
)

func newGranter() *granter {
	return &granter{poke: make(chan struct{}, 1), stop: make(chan struct{})}
}

// Register starts scheduling for a database.
func (g *granter) Register(_ int, db pebble.DBForCompaction) {
	g.db = db
	g.wg.Go(func() {
		for {
			select {
			case <-g.poke:
				g.grant()
			case <-g.stop:
				return
			}
		}
	})
}

// Unregister stops the scheduler; no grant is issued after it returns. It may be called twice, or
// without Register.
func (g *granter) Unregister() {
	g.stopOnce.Do(func() { close(g.stop) })
	g.wg.Wait()
}

// grant starts compactions until no slot is free or none is waiting.
func (g *granter) grant() {
	// Always allow one compaction, because its completion triggers the next check.
	for int(g.running.Load()) < max(1, g.db.GetAllowedWithoutPermission()) {
		if waiting, _ := g.db.GetWaitingCompaction(); !waiting {
			return
		}
		g.running.Add(1)
		if !g.schedule() {
			g.running.Add(-1)
			return
		}
	}
}

// canceledCompactionPanic is the prefix of Pebble's panic when it schedules a canceled manual
// compaction.
const canceledCompactionPanic = "did not find manual compaction"

// schedule runs the waiting compaction and reports whether there was one.
//
// Pebble v2.1.7 keeps the compaction that it picked for a Compact call whose context has ended, and
// panics when that compaction is granted. By then it has discarded the pick and changed nothing
// else, and it releases its locks, so the next check finds the compactions that are really waiting.
func (g *granter) schedule() bool {
	defer func() {
		r := recover()
		if err, ok := r.(error); ok && strings.HasPrefix(err.Error(), canceledCompactionPanic) {
			g.wake()
		} else if r != nil {
			panic(r)
		}
	}()
	return g.db.Schedule(g)
}

func (g *granter) wake() {
	select {
	case g.poke <- struct{}{}:
	default:
	}
}

// TrySchedule always denies the request. Pebble then marks the compaction as waiting, and until
// then holds the lock that GetWaitingCompaction needs.
func (g *granter) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	g.wake()
	return false, nil
}

// UpdateGetAllowedWithoutPermission signals that more compactions may be allowed.
func (g *granter) UpdateGetAllowedWithoutPermission() { g.wake() }

// Started implements pebble.CompactionGrantHandle. It does nothing.
func (g *granter) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle. It does nothing.
func (g *granter) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle. It does nothing.
func (g *granter) CumulativeStats(pebble.CompactionGrantHandleStats) {}

// Done releases a finished compaction's slot.
func (g *granter) Done() {
	g.running.Add(-1)
	g.wake()
}

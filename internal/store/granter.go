package store

import (
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// granter lets Pebble run as many compactions as its options allow. It does
// what Pebble's own does, but belongs to the store: an Open that fails leaves
// the goroutine of Pebble's own behind, with all that it holds on to.
//
// Only the goroutine gives permissions. Whoever asks for one is refused and wakes
// it, and so does each compaction that ends: it then looks at what waits, which
// is at least what was refused before. So nothing that waits is overlooked, as it
// could be if a permission were given in two places, each of which counts on the other.
type granter struct {
	poke chan struct{} // of capacity 1: a compaction may wait, or there may be room
	stop chan struct{} // closed by Unregister
	wg   sync.WaitGroup

	db      pebble.DBForCompaction // set by Register
	running atomic.Int32           // raised by the goroutine only

	stopOnce sync.Once
}

var (
	_ pebble.CompactionScheduler   = (*granter)(nil)
	_ pebble.CompactionGrantHandle = (*granter)(nil)
)

func newGranter() *granter {
	return &granter{poke: make(chan struct{}, 1), stop: make(chan struct{})}
}

// Register begins to serve a database.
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

// Unregister ends it; nothing is granted once it has returned. It may be called
// twice, and without Register.
func (g *granter) Unregister() {
	g.stopOnce.Do(func() { close(g.stop) })
	g.wg.Wait()
}

// grant gives permissions until there is no room or nothing waits.
func (g *granter) grant() {
	// One compaction always has room: it is the end of one that brings the next look.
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

// givenUp is how Pebble's panic begins when it is to run a compaction that nobody wants any more.
const givenUp = "did not find manual compaction"

// schedule runs the compaction that waits, and reports whether there was one.
//
// Pebble v2.1.7 keeps what it has picked for a Compact whose context ends, and panics when that gets its
// permission. By then it has forgotten the pick and changed nothing else, and it lets go of its locks: so the next
// look finds what really waits.
func (g *granter) schedule() bool {
	defer func() {
		r := recover()
		if err, ok := r.(error); ok && strings.HasPrefix(err.Error(), givenUp) {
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

// TrySchedule refuses. Pebble then lets the compaction wait, and holds the lock that
// GetWaitingCompaction needs until it does.
func (g *granter) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	g.wake()
	return false, nil
}

// UpdateGetAllowedWithoutPermission tells that there may be room for more.
func (g *granter) UpdateGetAllowedWithoutPermission() { g.wake() }

// Started is part of a permission; nothing is measured.
func (g *granter) Started() {}

// MeasureCPU is part of a permission; nothing is measured.
func (g *granter) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats is part of a permission; nothing is measured.
func (g *granter) CumulativeStats(pebble.CompactionGrantHandleStats) {}

// Done ends a compaction.
func (g *granter) Done() {
	g.running.Add(-1)
	g.wake()
}

// pausingScheduler is a granter that sees none waiting while they pause, and none before the store is
// open: Pebble's Open, when it fails, does not wait for those that it has begun, and they end
// the process. And before groupTables they would mix partitions in a table.
type pausingScheduler struct {
	*granter
	damages *damages
}

// Register begins to serve a database.
func (s pausingScheduler) Register(n int, db pebble.DBForCompaction) {
	s.granter.Register(n, pausingDB{db, s.damages})
}

type pausingDB struct {
	pebble.DBForCompaction
	damages *damages
}

// GetWaitingCompaction tells whether a compaction can run.
func (d pausingDB) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	if !d.damages.opened.Load() || d.damages.compactionsIn() > 0 {
		return false, pebble.WaitingCompaction{}
	}
	return d.DBForCompaction.GetWaitingCompaction()
}

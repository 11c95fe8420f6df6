package tuning

import (
	"math"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// turnFlushes is the length of a turn.
const turnFlushes = 16

// manualPriority is the priority that Pebble gives to manual compactions, and to no others.
const manualPriority = 70

// turns keeps manual compactions from starving. Pebble starts one only when no automatic compaction is due, and
// under sustained writes one always is. While manual compactions are pending, turns therefore suspends the automatic
// ones for every second turn.
//
// It also prevents compactions of three levels meanwhile. Pebble v2.1.7 forgets that such a compaction is manual, and
// retries it forever instead of returning its error.
type turns struct {
	// Set by attach, if it finds them.
	dbMu       *sync.Mutex                // the mutex of the database
	live       *pebble.Options            // the options of the database, guarded by dbMu
	stopL0     int                        // as configured
	multiLevel pebble.MultiLevelHeuristic // as configured

	mu        sync.Mutex // taken under Pebble's locks, so its holder must not call Pebble
	pending   int        // calls of Scheduler.Compact in progress
	flushes   int        // since pending was 0
	suspended bool
	started   bool // a compaction of this turn's kind has started in it

	manual, automatic int // running compactions
}

// attach finds the options of a database that is being opened. Pebble has no call that changes them.
func (t *turns) attach(db *pebble.DB) {
	mu, o := privateField[sync.Mutex](db, "mu", "Mutex"), privateField[*pebble.Options](db, "opts")
	if mu == nil || o == nil || *o == nil || (*o).DisableAutomaticCompactions {
		return
	}
	t.dbMu, t.live = mu, *o
	t.stopL0, t.multiLevel = t.live.L0StopWritesThreshold, t.live.Experimental.MultiLevelCompactionHeuristic
}

// run calls a manual compaction. It reports whether the caller must start a flush, which resumes the automatic ones.
func (t *turns) run(compact func() error) (flush bool, _ error) {
	if t.live == nil {
		return false, compact()
	}
	t.dbMu.Lock()
	t.mu.Lock()
	t.pending++
	t.live.Experimental.MultiLevelCompactionHeuristic = pebble.NoMultiLevel{}
	t.mu.Unlock()
	t.dbMu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.pending--
		if t.pending == 0 {
			t.flushes, flush = 0, t.suspended
		}
	}()
	return false, compact()
}

// running returns the counter of a kind of compaction. The caller holds mu.
func (t *turns) running(manual bool) *int {
	if manual {
		return &t.manual
	}
	return &t.automatic
}

// schedule starts the waiting compaction, and counts it until it is done.
func (t *turns) schedule(db pebble.DBForCompaction, h pebble.CompactionGrantHandle) bool {
	waiting, c := db.GetWaitingCompaction()
	manual := c.Priority == manualPriority
	if !waiting || !db.Schedule(turnGrant{h, t, manual}) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	*t.running(manual)++
	t.started = t.started || manual == t.suspended
	return true
}

// turnGrant is the grant of a compaction that turns counts.
type turnGrant struct {
	pebble.CompactionGrantHandle
	turns  *turns
	manual bool
}

// Done records the end of the compaction.
func (g turnGrant) Done() {
	g.turns.mu.Lock()
	*g.turns.running(g.manual)--
	g.turns.mu.Unlock()
	g.CompactionGrantHandle.Done()
}

// flushEnded counts a flush. The caller holds the mutex of the database.
func (t *turns) flushEnded() {
	if t.live == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pending == 0 {
		t.live.Experimental.MultiLevelCompactionHeuristic = t.multiLevel
	}
	// Compactions of the other kind may block those of this turn, and must not use it up.
	if blocked := !t.started && *t.running(!t.suspended) > 0; t.pending > 0 && !blocked {
		t.flushes++
	}
	t.applyLocked()
}

// applyLocked begins the next turn if it is due. The caller holds both mutexes.
func (t *turns) applyLocked() {
	suspend := t.flushes/turnFlushes%2 == 1
	if suspend == t.suspended {
		return
	}
	t.suspended, t.started = suspend, false
	t.live.DisableAutomaticCompactions, t.live.L0StopWritesThreshold = suspend, t.stopL0
	if suspend { // a write stall would block the flush that ends the turn
		t.live.L0StopWritesThreshold = math.MaxInt
	}
}

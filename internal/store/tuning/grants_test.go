package tuning

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// compactingDB requests compactions like a pebble.DB: a denied compaction waits, and no further
// request is made while one is waiting.
type compactingDB struct {
	g       *granter
	allowed int
	// asked is called after the scheduler has checked for a waiting compaction, before it can act
	// on the result.
	asked func()

	mu      sync.Mutex
	todo    int // pending compactions
	waiting bool
	running int
	most    int // maximum concurrent compactions
}

// add adds n compactions and requests a grant.
func (d *compactingDB) add(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.todo += n
	for d.todo > 0 && !d.waiting {
		if ok, _ := d.g.TrySchedule(); !ok {
			d.waiting = true
			return
		}
		d.runLocked()
	}
}

func (d *compactingDB) runLocked() {
	d.todo--
	d.running++
	d.most = max(d.most, d.running)
}

// end finishes a running compaction.
func (d *compactingDB) end() {
	d.mu.Lock()
	d.running--
	d.mu.Unlock()
	d.g.Done()
	d.add(0)
}

func (d *compactingDB) GetAllowedWithoutPermission() int { return d.allowed }

func (d *compactingDB) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	d.mu.Lock()
	d.waiting = d.waiting && d.todo > 0
	waiting := d.waiting
	d.mu.Unlock()
	if d.asked != nil {
		d.asked()
	}
	return waiting, pebble.WaitingCompaction{}
}

func (d *compactingDB) Schedule(pebble.CompactionGrantHandle) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.waiting = d.waiting && d.todo > 0; !d.waiting {
		return false
	}
	d.runLocked()
	return true
}

// A compaction may be requested just after the scheduler has found none waiting.
func TestSchedulerNoLostWakeup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGranter()
		db := &compactingDB{g: g, allowed: 1}
		var once sync.Once
		db.asked = func() { once.Do(func() { db.add(1) }) }
		g.Register(1, db)
		defer g.Unregister()
		g.UpdateGetAllowedWithoutPermission()
		synctest.Wait()
		require.Equal(t, 1, db.running, "the store is idle, a compaction waits")
	})
}

func TestSchedulerConcurrencyLimit(t *testing.T) {
	for _, allowed := range []int{1, 2, 5} {
		synctest.Test(t, func(t *testing.T) {
			g := newGranter()
			db := &compactingDB{g: g, allowed: allowed}
			g.Register(1, db)
			for range 4 {
				go db.add(25)
			}
			for left := 100; left > 0; {
				synctest.Wait()
				require.Equal(t, min(allowed, left), db.running)
				for range db.running {
					go db.end()
					left--
				}
			}
			synctest.Wait()
			require.Zero(t, db.todo)
			require.Equal(t, allowed, db.most)
			db.add(1)
			synctest.Wait()
			require.Equal(t, 1, db.running)
			g.Unregister()
			g.Unregister()
			db.add(1)
			db.end()
			synctest.Wait()
			require.Zero(t, db.running, "nothing is granted after the end")
		})
	}
}

// manualScheduler issues grants only when the test triggers them.
type manualScheduler struct {
	*granter
	asked chan struct{}
}

func (g manualScheduler) Register(_ int, db pebble.DBForCompaction) { g.db = db }

func (g manualScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	select {
	case g.asked <- struct{}{}:
	default:
	}
	return false, nil
}

// Closing a Log cancels Reclaim, possibly while its compaction is waiting for a grant.
func TestPebblePanicAfterCanceledCompaction(t *testing.T) {
	t.Parallel()
	g := manualScheduler{newGranter(), make(chan struct{}, 1)}
	opts := &pebble.Options{FS: vfs.NewMem(), DisableAutomaticCompactions: true}
	opts.Experimental.CompactionScheduler = g
	db, err := pebble.Open("db", opts)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	require.NoError(t, db.Set([]byte("b"), nil, pebble.NoSync))

	ctx, giveUp := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- db.Compact(ctx, []byte("a"), []byte("c"), false) }()
	<-g.asked
	giveUp()
	require.ErrorIs(t, <-ended, context.Canceled)
	require.NotPanics(t, g.grant, "Pebble has changed the text of its panic: update canceledCompactionPanic")
	require.Zero(t, g.running.Load(), "Pebble now runs a canceled compaction: review granter.schedule")
	require.Len(t, g.poke, 1, "Pebble makes no further request until the scheduler checks again; if it no longer panics, review granter.schedule")
	g.grant()

	go func() { ended <- db.Compact(t.Context(), []byte("a"), []byte("c"), false) }()
	<-g.asked
	g.grant()
	require.NoError(t, <-ended, "the next one runs")
}

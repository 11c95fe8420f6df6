package tuning

import (
	"reflect"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base/goroutine"
)

// guard keeps a compaction from committing after one of its reads has failed. Pebble v2.1.7 takes a failed first read
// of range keys for the end of the input, and then deletes all input files without writing any.
type guard struct {
	inProgress reflect.Value // Pebble's set of compactions, guarded by the mutex of the database
	grants     sync.Map      // of the running compactions, by goroutine.ID
}

// cancelable is the part of Pebble's private compaction type that guard uses.
type cancelable interface {
	Cancel()
	GrantHandle() pebble.CompactionGrantHandle
}

func (g *guard) attach(db *pebble.DB) {
	if v := privateValue(db, "mu", "compact", "inProgress"); v.Kind() == reflect.Map {
		g.inProgress = v
	}
}

// current returns the grant of the compaction that runs on this goroutine, or nil.
func (g *guard) current() *guardedGrant {
	found, _ := g.grants.Load(goroutine.Current())
	grant, _ := found.(*guardedGrant)
	return grant
}

// ReadFailed must be called on the goroutine of each failed read of an sstable. It returns false if the read belongs
// to a compaction that cannot be canceled, as with an unknown version of Pebble.
func (g *guard) ReadFailed(err error) bool {
	grant := g.current()
	if grant == nil {
		return true
	}
	if grant.compaction == nil {
		return false
	}
	grant.err = err
	grant.compaction.Cancel()
	return true
}

// FailedRead returns the error for which ReadFailed has canceled a compaction. Only its CompactionEnd event may call it.
func (g *guard) FailedRead() error {
	if grant := g.current(); grant != nil {
		return grant.err
	}
	return nil
}

// guardedDB registers its compactions with a guard.
type guardedDB struct {
	pebble.DBForCompaction
	guard *guard
}

// Schedule starts the waiting compaction, and reports whether there was one.
func (d guardedDB) Schedule(h pebble.CompactionGrantHandle) bool {
	return d.DBForCompaction.Schedule(&guardedGrant{CompactionGrantHandle: h, guard: d.guard})
}

// guardedGrant is used only by the goroutine of its compaction.
type guardedGrant struct {
	pebble.CompactionGrantHandle
	guard      *guard
	compaction cancelable // nil if not found
	err        error
}

// Started finds the compaction. Pebble holds the mutex of the database.
func (g *guardedGrant) Started() {
	if all := g.guard.inProgress; all.IsValid() {
		for _, key := range all.MapKeys() {
			if c, ok := key.Interface().(cancelable); ok && c.GrantHandle() == g {
				g.compaction = c
			}
		}
	}
	g.guard.grants.Store(goroutine.Current(), g)
	g.CompactionGrantHandle.Started()
}

// Done records the end of the compaction.
func (g *guardedGrant) Done() {
	g.guard.grants.Delete(goroutine.Current())
	g.CompactionGrantHandle.Done()
}

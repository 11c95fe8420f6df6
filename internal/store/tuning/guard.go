package tuning

import (
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"

	"github.com/leatlog/leat/internal/base/goroutine"
)

// guard keeps a compaction from committing after one of its reads has failed. Pebble v2.1.7 takes a failed first read
// of range keys for the end of the input, and then deletes all input files without writing any. Excise has a
// similar purpose.
type guard struct {
	inProgress reflect.Value // Pebble's set of compactions, guarded by the mutex of the database
	problems   reflect.Value // the key ranges that automatic compactions avoid for a while
	grants     sync.Map      // of the running compactions, by goroutine.ID
	excises    sync.Map      // the files that each running excise must not read, by goroutine.ID
	excising   atomic.Int32  // the number of those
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
	g.problems = privateValue(db, "problemSpans")
	if p := privateField[objstorage.Provider](db, "objProvider"); p != nil && *p != nil {
		*p = newExciseProvider(g, *p, (*p).Lookup)
	}
}

// current returns the grant of the compaction that runs on this goroutine, or nil.
func (g *guard) current() *guardedGrant {
	found, _ := g.grants.Load(goroutine.Current())
	grant, _ := found.(*guardedGrant)
	return grant
}

// ReadFailed must be called on the goroutine of each failed read of an sstable. It returns false if the read belongs
// to work that cannot be canceled: an excise, or a compaction in an unknown version of Pebble.
func (g *guard) ReadFailed(err error) bool {
	grant := g.current()
	if grant == nil {
		return !g.Excising()
	}
	if grant.compaction == nil {
		return false
	}
	grant.err = err
	grant.compaction.Cancel()
	return true
}

// CompactionCanceled returns the error for which ReadFailed has canceled a compaction, if it has. Automatic compactions
// then avoid its input, as after any other failure. Only the CompactionEnd event may call it.
func (g *guard) CompactionCanceled() error {
	grant := g.current()
	if grant == nil || grant.err == nil {
		return nil
	}
	if record := reflect.ValueOf(grant.compaction).MethodByName("RecordError"); record.IsValid() && g.problems.IsValid() {
		args := []reflect.Value{g.problems.Addr(), reflect.ValueOf(&grant.err).Elem()}
		if f := record.Type(); f.NumIn() == len(args) && f.In(0) == args[0].Type() && f.In(1) == args[1].Type() {
			record.Call(args)
		}
	}
	return grant.err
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

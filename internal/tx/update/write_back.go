package update

import (
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/produce"
)

// guardedRowsMax limits the rows that a transaction guards one by one. Beyond it, a guard covers all rows of its table.
const guardedRowsMax = 100_000

// rowGuards has the rows that the function may have decoded only in part.
type rowGuards struct {
	used atomic.Bool // guards is not nil; most transactions need none

	mu     sync.Mutex
	guards map[guardedRow]rowGuard
}

type guardedRow struct {
	topic, key string
	all        bool // key is unused
}

type rowGuard struct {
	table *table.Table
	check func(stored, next []byte) error
}

// ReadOnly reports whether the transaction is a View.
func (tx *Tx) ReadOnly() bool { return tx.readOnly }

// GuardRow makes the transaction call check before it replaces the value of a row that it has read. An error of check
// rejects the write, and is worded to follow "the row". A deletion is not checked.
func (tx *Tx) GuardRow(t *table.Table, key []byte, check func(stored, next []byte) error) {
	g := &tx.guards
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.guards == nil {
		g.guards = make(map[guardedRow]rowGuard)
		g.used.Store(true)
	}
	row := guardedRow{topic: t.Topic.Name, key: string(key)}
	if len(g.guards) >= guardedRowsMax {
		row = guardedRow{topic: t.Topic.Name, all: true}
	}
	g.guards[row] = rowGuard{t, check}
}

func (g *rowGuards) of(r *engine.Record) (rowGuard, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	guard, ok := g.guards[guardedRow{topic: r.Topic, key: string(r.Key)}]
	if !ok {
		guard, ok = g.guards[guardedRow{topic: r.Topic, all: true}]
	}
	return guard, ok
}

// checkWriteBack applies the guard of the row that r replaces. The caller must not hold tx.use, because a guard calls the
// program's codec.
func (tx *Tx) checkWriteBack(r *engine.Record) error {
	guard, ok := tx.guards.of(r)
	if !ok || r.Value == nil {
		return nil
	}
	stored, ok, err := tx.GetRow(guard.table, r.Key, false)
	if err != nil || !ok {
		return err
	}
	if err := guard.check(stored.Value, r.Value); err != nil {
		return &produce.InvalidRecordError{Topic: r.Topic, Rule: "the row " + err.Error()}
	}
	return nil
}

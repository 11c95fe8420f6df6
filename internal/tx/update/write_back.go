package update

import (
	"sync/atomic"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/produce"
)

// guardedRowsMax limits the rows that a transaction guards one by one. Beyond it, a guard covers all rows of its table.
const guardedRowsMax = 100_000

// rowGuards has the rows that the function may have decoded only in part.
type rowGuards struct {
	used   atomic.Bool             // guards is not nil; most transactions need none
	guards map[guardedRow]rowGuard // needs Tx.use
}

type guardedRow struct {
	topic, key string
	all        bool // key is unused
}

type rowGuard struct {
	table   *table.Table
	records int // of the transaction when it read the row
	check   func(stored, next []byte) error
}

// ReadOnly reports whether the transaction is a View.
func (tx *Tx) ReadOnly() bool { return tx.readOnly }

// GuardRow makes the transaction call check before it writes a row that it has just read. stored is the value that it has
// read, even if it has deleted the row since. An error of check rejects the write, and is worded to follow "the row". A
// deletion is not checked.
func (tx *Tx) GuardRow(t *table.Table, key []byte, check func(stored, next []byte) error) {
	if err := tx.enter(); err != nil {
		_ = tx.FailCall(err) // so nothing commits without the guard
		return
	}
	defer tx.use.Unlock()
	g := &tx.guards
	if g.guards == nil {
		g.guards = make(map[guardedRow]rowGuard)
		g.used.Store(true)
	}
	row := guardedRow{topic: t.Topic.Name, key: string(key)}
	if len(g.guards) >= guardedRowsMax {
		row = guardedRow{topic: t.Topic.Name, all: true}
	}
	g.guards[row] = rowGuard{t, tx.buf.Len(), check}
}

func (tx *Tx) guardOf(r *engine.Record) (guard rowGuard, ok bool, err error) {
	if err := tx.enter(); err != nil {
		return guard, false, err
	}
	defer tx.use.Unlock()
	guard, ok = tx.guards.guards[guardedRow{topic: r.Topic, key: string(r.Key)}]
	if !ok {
		guard, ok = tx.guards.guards[guardedRow{topic: r.Topic, all: true}]
	}
	return guard, ok, nil
}

// checkWriteBack applies the guard of the row that r replaces. The caller must not hold tx.use, because a guard calls the
// program's codec.
func (tx *Tx) checkWriteBack(r *engine.Record) error {
	guard, ok, err := tx.guardOf(r)
	if !ok || r.Value == nil {
		return err
	}
	stored, ok, err := tx.getRowBefore(guard.records, guard.table, r.Key, false, nil)
	if err != nil || !ok {
		return err
	}
	if err := guard.check(stored.Value, r.Value); err != nil {
		return &produce.InvalidRecordError{Topic: r.Topic, Rule: "the row " + err.Error()}
	}
	return nil
}

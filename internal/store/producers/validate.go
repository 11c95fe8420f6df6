package producers

import (
	"cmp"
	"fmt"
	"slices"
)

// Validate checks the invariants of the table. Tests call it.
func (t *Table) Validate() error {
	if len(t.entries)-len(t.txns.open) > maxProducers {
		return fmt.Errorf("%d producers", len(t.entries))
	}
	if err := t.txns.valid(); err != nil {
		return err
	}
	for id := range t.txns.producers {
		if t.entries[id] == nil {
			return fmt.Errorf("producer %d has transactions only", id)
		}
	}
	if len(t.idle) != len(t.entries)-len(t.txns.open) {
		return fmt.Errorf("%d of %d producers are idle, and %d transactions open", len(t.idle), len(t.entries), len(t.txns.open))
	}
	for i, e := range t.idle {
		if e.slot != i+1 || t.entries[e.id] != e || t.txns.isOpen(e.id) || i > 0 && t.idle.Less(i, (i-1)/2) {
			return fmt.Errorf("idle producer at index %d: %+v", i, e)
		}
	}
	for id, e := range t.entries {
		_, txn := t.txns.producers[id]
		if id < 0 || e.epoch < 0 || e.count < 0 || (e.count == 0 && !txn) || e.count > sequenceWindow {
			return fmt.Errorf("producer %d: %+v", id, e)
		}
		for i := range e.count {
			if b := &e.batches[i]; b.firstSequence < 0 || b.lastSequence < 0 || b.baseOffset < 0 {
				return fmt.Errorf("producer %d: %+v", id, e)
			}
		}
	}
	return nil
}

// valid checks that the list of open transactions matches the per-producer state.
func (t *transactions) valid() error {
	open := 0
	for id, x := range t.producers {
		if x.First < 0 {
			continue
		}
		open++
		if !slices.Contains(t.open, OpenTransaction{id, x.First}) {
			return fmt.Errorf("producer %d: %+v is not among the open ones", id, x)
		}
	}
	if open != len(t.open) || !slices.IsSortedFunc(t.open, func(a, b OpenTransaction) int { return cmp.Compare(a.First, b.First) }) {
		return fmt.Errorf("%d transactions are open, the list says %v", open, t.open)
	}
	return nil
}

package producers

import (
	"maps"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// State is a partition's state for one idempotent producer.
type State struct {
	ID            int64
	Epoch         int16
	LastSequence  int32 // -1: none in this epoch
	LastTimestamp int64 // append time of its latest batch, ms
	// CoordinatorEpoch is the coordinator epoch of its last transaction marker, or -1.
	// TransactionStart is the first offset of its open transaction, or -1.
	CoordinatorEpoch int32
	TransactionStart base.Offset
}

// State returns a producer's state, and whether the table knows the producer.
func (t *Table) State(id int64) (State, bool) {
	e := t.entries[id]
	if e == nil {
		return State{}, false
	}
	x := t.txns.of(id)
	return State{ID: id, Epoch: e.epoch, LastSequence: e.lastSequence(), LastTimestamp: e.lastTimestamp,
		CoordinatorEpoch: x.CoordinatorEpoch, TransactionStart: x.First}, true
}

// States returns the state of all producers, in ascending ID order.
func (t *Table) States() (states []State) {
	for _, id := range slices.Sorted(maps.Keys(t.entries)) {
		s, _ := t.State(id)
		states = append(states, s)
	}
	return states
}

// LastOffset returns the last offset of a producer's latest batch with sequences, or -1.
func (t *Table) LastOffset(id int64) base.Offset {
	e := t.entries[id]
	if e == nil || e.count == 0 {
		return base.NoOffset
	}
	b := e.batches[e.count-1]
	return b.baseOffset + base.Offset((b.lastSequence-b.firstSequence)&math.MaxInt32) // sequences wrap
}

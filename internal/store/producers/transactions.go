package producers

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
)

// Transaction is a partition's transaction state for one producer.
type Transaction struct {
	First            base.Offset // first offset of the open transaction, or -1
	Ended            base.Offset // offset of the last marker, or -1
	CoordinatorEpoch int32       // of the last marker, or -1
}

// OpenTransaction is a transaction that has no marker yet.
type OpenTransaction struct {
	ProducerID int64
	First      base.Offset
}

// Transaction returns a producer's transaction state.
func (t *Table) Transaction(id int64) Transaction { return t.txns.of(id) }

// PeekTransaction is Transaction for any goroutine.
func (t *Table) PeekTransaction(id int64) Transaction {
	t.txns.mu.RLock()
	defer t.txns.mu.RUnlock()
	return t.txns.of(id)
}

// Transactions returns the state of the producers that have had a transaction, in no order.
func (t *Table) Transactions() iter.Seq2[int64, Transaction] { return maps.All(t.txns.producers) }

// OpenTransactions returns the open transactions, the oldest first. The result must not be modified,
// and is valid until the table changes.
func (t *Table) OpenTransactions() []OpenTransaction { return t.txns.open }

// Unstable returns the first offset of the oldest open transaction, or -1.
func (t *Table) Unstable() base.Offset {
	if len(t.txns.open) == 0 {
		return -1
	}
	return t.txns.open[0].First
}

// OpenUpdate returns the first offset of the oldest open transaction that is an Update, or -1.
func (t *Table) OpenUpdate() base.Offset {
	for _, open := range t.txns.open {
		if recordbatch.IsUpdateProducer(open.ProducerID) {
			return open.First
		}
	}
	return -1
}

// transactions is the transaction state of one partition. The Table's user holds mu only to write;
// PeekTransaction holds it to read.
//
// Invariants: open holds the transactions whose first is not -1, by ascending first offset; every
// producer here is also in the Table.
type transactions struct {
	mu        sync.RWMutex
	producers map[int64]Transaction
	open      []OpenTransaction
}

// of returns a producer's transaction state.
func (t *transactions) of(id int64) Transaction {
	if x, ok := t.producers[id]; ok {
		return x
	}
	return Transaction{First: -1, Ended: -1, CoordinatorEpoch: -1}
}

// set updates a producer's transaction state.
func (t *transactions) set(id int64, x Transaction) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.producers == nil {
		t.producers = make(map[int64]Transaction)
	}
	before := t.of(id)
	t.producers[id] = x
	if before.First == x.First {
		return
	}
	if before.First >= 0 {
		t.open = slices.DeleteFunc(t.open, func(o OpenTransaction) bool { return o.ProducerID == id })
	}
	if x.First >= 0 {
		i, _ := slices.BinarySearchFunc(t.open, x.First, func(o OpenTransaction, at base.Offset) int { return cmp.Compare(o.First, at) })
		t.open = slices.Insert(t.open, i, OpenTransaction{id, x.First})
	}
}

// reset clears all state.
func (t *transactions) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.producers, t.open = nil, nil
}

// forget drops a producer that has no open transaction.
func (t *transactions) forget(id int64) {
	if _, ok := t.producers[id]; !ok {
		return
	}
	t.mu.Lock()
	delete(t.producers, id)
	t.mu.Unlock()
}

// isOpen reports whether a producer has an open transaction.
func (t *transactions) isOpen(id int64) bool { return len(t.open) > 0 && t.of(id).First >= 0 }

// trackTxnBatch updates the transaction state for a transactional batch or marker.
func (t *Table) trackTxnBatch(at base.Offset, e *layout.IndexEntry, now int64) {
	x := t.txns.of(e.ProducerID)
	if e.Txn.IsMarker() {
		if x.First >= 0 {
			t.evictIfFull() // the producer is about to count toward the limit
		}
		x = Transaction{First: -1, Ended: at, CoordinatorEpoch: e.CoordinatorEpoch}
	} else if x.First < 0 {
		x.First = at
	}
	producer := t.entry(e.ProducerID, e.ProducerEpoch)
	t.txns.set(e.ProducerID, x)
	t.touch(producer, now)
}

package store

import (
	"encoding/binary"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/volume"
)

// heldRows measures the pending rows of open transactions, and holds the disk space that their commits will need.
// It is derived from the keys.RowOpen keys. All methods may be called concurrently.
type heldRows struct {
	volume *volume.Volume

	mu         sync.Mutex
	byTxn      map[heldTxn]heldBytes
	byProducer map[int64]int // the sum of heldBytes.rows over the partitions
}

// heldTxn is the part of a producer's open transaction in one partition.
type heldTxn struct {
	partition base.PartitionID
	producer  int64
}

// heldBytes has the sums of batchRows.storedBytes and batchRows.commitBytes.
type heldBytes struct{ rows, commit int }

func (h *heldRows) init(v *volume.Volume) {
	h.volume, h.byTxn, h.byProducer = v, make(map[heldTxn]heldBytes), make(map[int64]int)
}

// add records new pending rows.
func (h *heldRows) add(p base.PartitionID, producer int64, rows *batchRows) {
	h.mu.Lock()
	txn := heldTxn{p, producer}
	was := h.byTxn[txn]
	h.byTxn[txn] = heldBytes{was.rows + rows.storedBytes(), was.commit + rows.commitBytes()}
	h.byProducer[producer] += rows.storedBytes()
	h.mu.Unlock()
	h.volume.Hold(int64(rows.commitBytes()))
}

func (h *heldRows) of(p base.PartitionID, producer int64) heldBytes {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byTxn[heldTxn{p, producer}]
}

// rowsOf returns the stored size of a producer's pending rows in all partitions.
func (h *heldRows) rowsOf(producer int64) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byProducer[producer]
}

// release records a marker, which is about to write the given bytes in place of the pending rows.
func (h *heldRows) release(p base.PartitionID, producer int64, writeBytes int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.releaseLocked(heldTxn{p, producer}, writeBytes)
}

// releaseAll records that all pending rows of a partition are removed.
func (h *heldRows) releaseAll(p base.PartitionID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for txn := range h.byTxn {
		if txn.partition == p {
			h.releaseLocked(txn, 0)
		}
	}
}

func (h *heldRows) releaseLocked(txn heldTxn, writeBytes int) {
	held := h.byTxn[txn]
	delete(h.byTxn, txn)
	h.byProducer[txn.producer] -= held.rows
	if h.byProducer[txn.producer] == 0 {
		delete(h.byProducer, txn.producer)
	}
	h.volume.Release(int64(held.commit), int64(writeBytes))
}

// holdAllPendingRows holds the space of the transactions that were open when the store was last closed.
func (s *Store) holdAllPendingRows() error {
	if s.Volume().Headroom() == 0 {
		return nil
	}
	err := s.holdPendingRows([]byte{keys.KindRows}, []byte{keys.KindRows + 1})
	if err != nil && s.Failure() == nil {
		// The other data stays usable, and whoever reads these rows gets the error.
		s.opts.Logger.Warn("measuring the rows of open transactions failed", "dir", s.opts.Dir, "err", err)
		return nil
	}
	return err
}

// holdPendingRows adds the pending rows among the keys in [from, to) to s.held. It seeks twice for each table partition,
// and reads no blob file.
func (s *Store) holdPendingRows(from, to []byte) (err error) {
	defer s.RecoverPanic("reading the rows of open transactions", &err)
	it, err := s.KV().NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return s.ReadError("rows of open transactions", err)
	}
	found := make(map[base.PartitionID]map[int64]*batchRows)
	for ok := it.First(); ok; {
		id := base.PartitionID(binary.BigEndian.Uint64(it.Key()[1:]))
		switch key := it.Key(); {
		case len(key) == keys.PartitionLen || keys.IsRow(key):
			ok = it.SeekGE(keys.AppendOpenRow(nil, id, 0, nil))
		case key[keys.PartitionLen] == keys.RowOpen:
			if found[id] == nil {
				found[id] = make(map[int64]*batchRows)
			}
			value := it.LazyValue()
			addPendingRow(found[id], key, value.Len())
			ok = it.Next()
		default:
			ok = it.Next()
		}
	}
	for id, pending := range found {
		for producer, rows := range pending {
			s.held.add(id, producer, rows)
		}
	}
	return s.ReadError("rows of open transactions", it.Close())
}

// addPendingRow adds a pending row, given its Pebble key and the size of its encoding, to the rows of its producer.
func addPendingRow(byProducer map[int64]*batchRows, key []byte, valueBytes int) {
	producer, keyBytes := int64(binary.BigEndian.Uint64(key[keys.RowLen:])), len(key)-keys.OpenRowLen
	rows := byProducer[producer]
	if rows == nil {
		rows = new(batchRows)
		byProducer[producer] = rows
	}
	rows.count++
	rows.keys += keyBytes
	rows.bytes += keyBytes + valueBytes - layout.RowHeadBytes
}

package store

import (
	"encoding/binary"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

const (
	// tableGroups is the approximate number of groups into which partitions are divided.
	tableGroups = 8
	// groupedBytes is the database size up to which partitions are grouped. Each flush writes
	// separate files per group, which would be too many in a large database.
	groupedBytes = 1 << 30
)

// tableGroup holds the number of consecutive partition IDs that share sstables; 0 means all.
type tableGroup struct {
	size atomic.Uint64

	// Guarded by Store.mu:
	all       bool             // size stays 0
	low, high base.PartitionID // the IDs in use are in [low, high]
}

// add records that a partition is in use.
func (g *tableGroup) add(id base.PartitionID) {
	if g.all {
		return
	}
	if g.high == 0 {
		g.low = id
	}
	g.low, g.high = min(g.low, id), max(g.high, id)
	g.size.Store((uint64(g.high-g.low) + tableGroups) / tableGroups)
}

// groupTables sets how many partitions share sstables.
func (s *Store) groupTables() error {
	if s.dbBytes(s.db.Metrics()) > groupedBytes {
		s.mu.Lock()
		s.group.all = true
		s.mu.Unlock()
		return nil
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindIndex}, UpperBound: []byte{keys.KindIndex + 1}})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, to := range []func() bool{it.First, it.Last} {
		if to() {
			s.group.add(base.PartitionID(binary.BigEndian.Uint64(it.Key()[1:])))
		}
	}
	_ = it.Close() // corruption is reported when the data is read
	return nil
}

// tableSpan tells Pebble where an sstable must end. Each sstable holds one key kind and, in a small
// store, only a few partitions, usually one. A corrupt sstable therefore affects only some
// partitions and never topic metadata, does not block the compaction of other partitions, and can
// be removed unread along with its partitions.
func (s *Store) tableSpan(from []byte) (policy pebble.SpanPolicy, to []byte, err error) {
	switch kind := from[0]; kind {
	case keys.KindState, keys.KindProducers, keys.KindData, keys.KindIndex, keys.KindAborted, keys.KindRows:
		if size := s.group.size.Load(); size > 0 && len(from) >= keys.PartitionLen {
			group := binary.BigEndian.Uint64(from[1:]) / size
			return policy, keys.Partition(kind, base.PartitionID((group+1)*size)), nil
		}
	}
	return policy, []byte{from[0] + 1}, nil
}

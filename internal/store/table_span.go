package store

import (
	"encoding/binary"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
)

const (
	// tableGroups is into about how many groups the partitions are divided.
	tableGroups = 8
	// groupedBytes is up to what size of the database they are. Each group has files of its
	// own from each memtable, which are too many in a large one.
	groupedBytes = 1 << 30
)

// tableGroup is how many partitions, whose ids follow on each other, share tables. 0: all.
type tableGroup struct {
	size atomic.Uint64

	// Guarded by Store.mu:
	all       bool             // size stays 0
	low, high base.PartitionID // the ids in use are in [low, high]
}

// add notes that a partition is in use.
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

// groupTables sets how many partitions share tables.
func (s *Store) groupTables() error {
	if s.dbBytes(s.db.Metrics()) > groupedBytes {
		s.mu.Lock()
		s.group.all = true
		s.mu.Unlock()
		return nil
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{kindIndex}, UpperBound: []byte{kindIndex + 1}})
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
	_ = it.Close() // who reads what is damaged is told
	return nil
}

// tableSpan tells Pebble where a table has to end: it holds one kind of keys, and in a small
// store those of few partitions, in most of one. So a table that is damaged is about some
// partitions and never about the topics' names, and what is written later to other partitions
// can be compacted without it. With its partitions it can be removed unread.
func (s *Store) tableSpan(from []byte) (policy pebble.SpanPolicy, to []byte, err error) {
	switch kind := from[0]; kind {
	case kindState, kindProducers, kindData, kindIndex, kindAborted, kindRows:
		if size := s.group.size.Load(); size > 0 && len(from) >= partitionKeyLen {
			group := binary.BigEndian.Uint64(from[1:]) / size
			return policy, partitionKey(kind, base.PartitionID((group+1)*size)), nil
		}
	}
	return policy, []byte{from[0] + 1}, nil
}

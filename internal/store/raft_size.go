package store

import (
	"cmp"
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// unopenedSizes holds the sizes of a shard's partitions that are not open. Only an import changes
// such a partition. It is immutable.
type unopenedSizes struct {
	imports uint64 // shard.imports
	bytes   map[base.PartitionID]int64
}

// ShardBytes returns the sum of Partition.SizeBytes over a shard's partitions. It opens none of them,
// and reads the state of an unopened partition only at the first call. It returns ErrShardImporting,
// ErrAppliedRegressed, or the error of the first partition that cannot be read.
func (s *Store) ShardBytes(id base.ShardID) (total int64, err error) {
	if err := s.beginRead(); err != nil {
		return 0, err
	}
	sh, err := s.shard(id)
	s.endRead()
	if err != nil {
		return 0, err
	}
	if sh.regressed != nil {
		return 0, sh.regressed
	}
	imports := sh.imports.Load()
	if imports%2 == 1 {
		return 0, ErrShardImporting
	}
	ids, err := s.ShardPartitions(id)
	if err != nil {
		return 0, err
	}
	var known map[base.PartitionID]int64
	if last := sh.unopened.Load(); last != nil && last.imports == imports {
		known = last.bytes
	}
	sizes := make(map[base.PartitionID]int64, len(known))
	var unread []base.PartitionID
	for _, id := range ids {
		s.mu.Lock()
		p := s.partitions[id]
		s.mu.Unlock()
		if p != nil {
			total += p.SizeBytes()
		} else if n, ok := known[id]; ok {
			sizes[id] = n
		} else {
			unread = append(unread, id)
		}
	}
	var failed error
	err = s.Peek(unread, func(i int, p Peek, err error) {
		if err == nil {
			sizes[unread[i]] = p.Bytes
		} else if failed == nil {
			failed = fmt.Errorf("partition %d: %w", unread[i], err)
		}
	})
	if sh.imports.Load() != imports {
		return 0, ErrShardImporting
	}
	sh.unopened.Store(&unopenedSizes{imports, sizes})
	if err = cmp.Or(err, failed); err != nil {
		return 0, err
	}
	for _, n := range sizes {
		total += n
	}
	return total, nil
}

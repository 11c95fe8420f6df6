package store

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/test/testenv"
)

// spread is a store whose memtables each hold about one small batch of every partition. It must be used
// in a synctest bubble.
type spread struct {
	*Store
	t       *testing.T
	batches int // batches per partition
}

const spreadPartitions = 32

func (s *spread) open(fs db.FS, fragmented int64) {
	if s.Store != nil {
		require.NoError(s.t, s.Close())
	}
	opened, err := Open(db.Options{Dir: "log", FS: fs, TailCacheBytes: 1, Shrink: tuning.Shrink{Tables: 768, Share: 4}, FragmentedReferences: fragmented})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, opened.Close()) })
	s.Store = opened
}

func (s *spread) partition(i int) *Partition {
	p, err := s.Partition(base.PartitionID(i + 1))
	require.NoError(s.t, err)
	return p
}

func spreadValue(partition, offset int) string { return fmt.Sprintf("%02d %0400d", partition, offset) }

// settle waits for Pebble's background work. Settle alone can return between two compactions, or before
// the statistics of a new sstable start another.
func (s *spread) settle() {
	synctest.Wait()
	require.NoError(s.t, s.Settle())
}

// grow appends batches until each partition has n.
func (s *spread) grow(n int) {
	for ; s.batches < n; s.batches++ {
		var commit []*storetype.Append
		for i := range spreadPartitions {
			a := sealed(s.t, -1, -1, -1, 1, spreadValue(i, s.batches))
			a.Partition = s.partition(i)
			commit = append(commit, a)
		}
		require.NoError(s.t, s.Append(commit, storetype.AppendHooks{}))
		s.settle()
	}
}

// references returns the store's count, after comparing it with the sstables.
func (s *spread) references() int64 {
	s.settle()
	levels, err := s.KV().SSTables()
	require.NoError(s.t, err)
	var n int64
	for _, tables := range levels {
		for _, table := range tables {
			n += int64(len(table.GetBlobReferenceFiles()))
		}
	}
	require.Equal(s.t, n, s.Metrics().BlobReferences)
	return n
}

func TestBlobReferencesStayBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 300
		fs, s := db.NewMemFS(), &spread{t: t}

		// An earlier version, which never merges, leaves a fragmented directory. Opening it rewrites nothing.
		s.open(fs, math.MaxInt64)
		s.grow(60)
		s.open(fs, math.MaxInt64)
		before := s.references()
		require.Greater(t, before, int64(limit))
		s.open(fs, limit)
		time.Sleep(2 * tuning.PassInterval)
		require.Equal(t, before, s.references())
		require.Zero(t, s.Metrics().CompactedBytes)

		// Without merges the count would be at least 10 times n.
		n := testenv.Size(200, 2000)
		s.grow(n)
		require.Less(t, s.references(), int64(limit+5*n))
		m := s.KV().Metrics()
		var copied uint64
		for _, l := range m.Levels[1:] {
			copied += l.BlobBytesCompacted
		}
		require.Less(t, copied, 3*m.BlobFiles.ReferencedValueSize)

		// Reclaim does not wait for a pass.
		s.grow(n + 2)
		_, err := s.partition(0).Trim(base.Offset(n))
		require.NoError(t, err)
		began := time.Now()
		require.NoError(t, s.Reclaim(t.Context()))
		require.Less(t, time.Since(began), tuning.PassInterval)
		s.references()
		for i := 1; i < spreadPartitions; i++ {
			got := values(t, s.partition(i), 0)
			require.Len(t, got, n+2)
			for offset, v := range got {
				require.Equal(t, spreadValue(i, offset), v)
			}
		}
	})
}

func TestBlobMergerLeavesSpaceFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &spread{t: t}
		s.open(db.NewMemFS(), math.MaxInt64)
		s.grow(10)
		levels, err := s.KV().SSTables()
		require.NoError(t, err)
		c := pebble.CompactionInfo{Input: []pebble.LevelInfo{{Level: 0}}, Output: pebble.LevelInfo{Level: len(levels) - 1}}
		for _, tables := range levels {
			for _, table := range tables {
				c.Input[0].Tables = append(c.Input[0].Tables, table.TableInfo)
			}
		}
		merges := func(spare int64) bool {
			m := tuning.NewBlobMerger(tuning.BlobOptions{Shrink: s.opts.Shrink, TableBytes: 1 << 20, FragmentedReferences: 1, SpareBytes: func() int64 { return spare }})
			require.NoError(t, m.Measure(s.KV()))
			m.CompactionBegan(c)
			return m.ReferenceDepth() == 1
		}
		require.True(t, merges(math.MaxInt64))
		require.False(t, merges(1<<20))
	})
}

func TestHighestKeysHaveUnboundedTableSpan(t *testing.T) {
	s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS()})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	db.Inspect(s.DB).GroupSize.Store(1)
	for _, from := range [][]byte{{0xff}, keys.Partition(keys.KindData, math.MaxUint64)} {
		_, end, err := db.Inspect(s.DB).TableSpan(from)
		require.NoError(t, err)
		require.Nil(t, end, "the span from %x", from)
	}
}

func TestTableGroupsFollowSizeWithoutReopening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS(), MemTableBytes: 1 << 20, Shrink: tuning.Shrink{Tables: 16 << 10}}) // groups up to 64 KiB
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		w := &spread{Store: s, t: t}
		grouped := func() bool {
			w.settle()
			w.grow(w.batches + 1)
			require.NoError(t, s.Flush())
			_, end, err := db.Inspect(s.DB).TableSpan([]byte("\x07\x00\x00\x00\x00\x00\x00\x00\x01"))
			require.NoError(t, err)
			return len(end) > 1
		}
		require.True(t, grouped())
		w.grow(8)
		require.NoError(t, s.Flush())
		require.False(t, grouped())
		for i := range spreadPartitions {
			_, err := w.partition(i).Trim(base.Offset(w.batches))
			require.NoError(t, err)
		}
		require.NoError(t, s.Reclaim(t.Context()))
		require.True(t, grouped())
	})
}

package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// Range deletions slow down every iterator until they are flushed, so a trim uses them only for
// many batches.
func TestTrimLeavesNoRangeForFewBatches(t *testing.T) {
	s, p := openPartition(t, Options{})
	for _, tt := range []struct{ batches, ranges, points int }{{0, 0, 0}, {3, 0, 6}, {trimKeysMax, 0, 2 * trimKeysMax}, {trimKeysMax + 1, 2, 0}} {
		below := make([]base.Offset, tt.batches)
		for i := range below {
			below[i] = base.Offset(i)
		}
		b := s.db.NewBatch()
		require.NoError(t, p.removeBatches(b, below, base.Offset(tt.batches)))
		ranges, points := 0, 0
		for r := b.Reader(); len(r) > 0; {
			kind, _, _, ok, err := r.Next()
			require.NoError(t, err)
			require.True(t, ok)
			switch kind {
			case pebble.InternalKeyKindRangeDelete:
				ranges++
			case pebble.InternalKeyKindDelete:
				points++
			default:
				t.Errorf("an operation of kind %v", kind)
			}
		}
		require.Equal(t, []int{tt.ranges, tt.points}, []int{ranges, points}, "%d batches", tt.batches)
		require.NoError(t, b.Close())
	}
	require.NoError(t, s.Close())
}

// BenchmarkTrimOfManyPartitions trims 10,000 partitions in sequence, as retention does. The last
// trim should be no slower than the first.
func BenchmarkTrimOfManyPartitions(b *testing.B) {
	const n = 10_000
	for b.Loop() {
		b.StopTimer()
		s, err := Open(Options{Dir: "/leat", FS: NewMemFS()})
		require.NoError(b, err)
		all := make([]*Append, n)
		for i := range all {
			p, err := s.Partition(base.PartitionID(i + 1))
			require.NoError(b, err)
			all[i] = sealed(b, -1, -1, -1, 1000, "a")
			all[i].Partition = p
		}
		require.NoError(b, s.Append(all, AppendHooks{}))
		b.StartTimer()
		for _, a := range all {
			require.NoError(b, a.Partition.TrimTo(1))
		}
		b.StopTimer()
		require.NoError(b, s.Close())
		b.StartTimer()
	}
}

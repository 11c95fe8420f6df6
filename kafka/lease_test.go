package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/bufpool"
)

func TestLease(t *testing.T) {
	var l bufpool.Pool
	borrowed := lease{from: &l}
	seen := make(map[*byte]bool)
	for _, n := range []int{1, 16 << 10, 16<<10 + 1, 1 << 20, 1<<20 + 1, 5 << 20} {
		b := borrowed.alloc(n)
		require.Len(t, b, n)
		require.False(t, seen[&b[0]], "leased buffers do not overlap")
		seen[&b[0]] = true
	}
	borrowed.release()
	require.Empty(t, borrowed.buffers)
	borrowed.release() // a second release is a no-op
	a, b := borrowed.alloc(100<<10), borrowed.alloc(100<<10)
	require.NotSame(t, &a[0], &b[0])
}

// Small allocations share a buffer, and releasing some buffers leaves the others intact.
func TestLeaseSmallAllocations(t *testing.T) {
	var l bufpool.Pool
	borrowed := lease{from: &l}
	first := borrowed.alloc(100)
	for range 100 {
		copy(borrowed.alloc(100), "other")
	}
	require.Equal(t, pooledBytesMin, borrowed.bytes)
	require.Len(t, append(first, 1), 101)
	copy(first, "mine")
	mark := len(borrowed.buffers)
	borrowed.alloc(pooledBytesMin - 1)
	borrowed.alloc(1 << 20)
	borrowed.cut(mark)
	require.Equal(t, pooledBytesMin, borrowed.bytes)
	copy(borrowed.alloc(100), "other")
	require.Equal(t, "mine", string(first[:4]))
	borrowed.release()
	require.Zero(t, borrowed.bytes)
}

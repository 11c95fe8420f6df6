package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBufferPoolSizeClasses(t *testing.T) {
	sizes := make(map[int]int)
	last := 0
	for n := 1; n <= pooledBytesMax; n += 1 + n/1000 {
		class, size := sizeClass(n)
		require.GreaterOrEqual(t, size, n)
		require.True(t, size == pooledBytesMin || size*3/4 < n, "%d bytes get %d", n, size)
		require.GreaterOrEqual(t, class, last, "%d bytes", n)
		if known, ok := sizes[class]; ok {
			require.Equal(t, known, size, "class %d", class)
		}
		sizes[class], last = size, class
	}
	class, size := sizeClass(pooledBytesMax)
	require.Equal(t, len(new(bufferPool).pools)-1, class, "the largest buffers are in the last class")
	require.Equal(t, pooledBytesMax, size)
	class, size = sizeClass(pooledBytesMax + 1)
	require.Equal(t, -1, class)
	require.Equal(t, pooledBytesMax+1, size)
}

func TestLease(t *testing.T) {
	var l bufferPool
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
	var l bufferPool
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

package bufpool

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSizeClasses(t *testing.T) {
	sizes := make(map[int]int)
	last := 0
	for n := 1; n <= bytesMax; n += 1 + n/1000 {
		class, size := sizeClass(n)
		require.GreaterOrEqual(t, size, n)
		require.True(t, size == bytesMin || size-n <= size/9, "%d bytes get %d", n, size)
		require.GreaterOrEqual(t, class, last, "%d bytes", n)
		if known, ok := sizes[class]; ok {
			require.Equal(t, known, size, "class %d", class)
		}
		sizes[class], last = size, class
	}
	class, size := sizeClass(bytesMax)
	require.Equal(t, len(new(Pool).classes.get())-1, class, "the largest buffers are in the last class")
	require.Equal(t, bytesMax, size)
}

func TestCopyIntoNewAndFreedBuffers(t *testing.T) {
	var p Pool
	seen, reused := make(map[*Buffer]bool), 0
	for i := range byte(100) { // a sync.Pool may drop some
		b := p.Copy([]byte{i, i}, 1000)
		require.Equal(t, []byte{i, i}, b.Bytes[:2])
		require.Len(t, b.Bytes, 1024)
		other := p.Get(1000)
		require.NotSame(t, b, other)
		if seen[b] {
			reused++
		}
		seen[b] = true
		b.Free()
	}
	require.NotZero(t, reused)
}

func TestGetUsesEverySecondClass(t *testing.T) {
	var p Pool
	for n, want := range map[int]int{1: 512, 512: 512, 513: 640, 640: 640, 641: 768, 1024: 1024, 1025: 1280, bytesMax/8*7 + 1: bytesMax} {
		require.Equal(t, want, len(p.Get(n).Bytes), "%d bytes", n)
	}
}

func TestGetLooseReusesUpToTwiceTheSize(t *testing.T) {
	for n, want := range map[int]bool{2048: false, 2049: true, 4096: true, 4097: false, bytesMax: false, bytesMax + 1: false} {
		var p Pool
		reused := false
		for range 20 { // a sync.Pool may drop some
			free := p.Get(4096)
			free.Free()
			b := p.GetLoose(n)
			require.GreaterOrEqual(t, len(b.Bytes), n)
			reused = reused || b == free
		}
		require.Equal(t, want, reused, "%d bytes", n)
	}
}

func TestOversizedBufferIsNotPooled(t *testing.T) {
	var p Pool
	b := p.Get(bytesMax + 1)
	require.Len(t, b.Bytes, bytesMax+1)
	b.Free()
	require.NotSame(t, b, p.Get(bytesMax+1))
}

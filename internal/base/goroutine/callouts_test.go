package goroutine

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCurrent(t *testing.T) {
	t.Parallel()
	for _, current := range []func() ID{Current, fromStack} {
		here := current()
		require.NotZero(t, here)
		there := make(chan ID)
		go func() { there <- current() }()
		require.NotContains(t, []ID{0, here}, <-there)
		runtime.GC()
		require.Equal(t, here, atDepth(1000, current), "the stack has moved")
	}
}

func atDepth(frames int, fn func() ID) ID {
	if frames == 0 {
		return fn()
	}
	return atDepth(frames-1, fn)
}

func BenchmarkCurrent(b *testing.B) {
	for name, current := range map[string]func() ID{"Current": Current, "fromStack": fromStack} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				atDepth(10, current)
			}
		})
	}
}

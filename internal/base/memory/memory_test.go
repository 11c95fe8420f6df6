package memory

import (
	"context"
	"math"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestScale(t *testing.T) {
	for budget, want := range map[Budget]int{0: 32 << 20, Min: 2 << 20, 40 << 20: 5 << 20, Default: 32 << 20, math.MaxInt64: 32 << 20} {
		require.Equal(t, want, budget.Scale(32<<20), budget)
	}
	require.Zero(t, Min.Surplus())
	require.EqualValues(t, 768<<20, Budget(1<<30).Surplus())
}

func TestResolveFollowsGOMEMLIMIT(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(128 << 20))
	require.EqualValues(t, 32<<20, Resolve(0))
	require.EqualValues(t, 1<<30, Resolve(1<<30))
	require.EqualValues(t, 128<<20, debug.SetMemoryLimit(-1))
	require.Equal(t, Min, forLimit(1))
	require.Equal(t, Default, forLimit(math.MaxInt64))
}

func TestCgroupLimit(t *testing.T) {
	for name, c := range map[string]struct {
		cgroups string
		files   map[string]string
		want    int64
	}{
		"none":      {"", nil, math.MaxInt64},
		"unlimited": {"0::/\n", map[string]string{"memory.max": "max\n"}, math.MaxInt64},
		"container": {"0::/\n", map[string]string{"memory.max": "1000\n"}, 1000},
		"ancestor":  {"0::/a/b\n", map[string]string{"a/b/memory.max": "3000\n", "a/memory.max": "2000\n", "c/memory.max": "1\n"}, 2000},
		"high":      {"0::/a\n", map[string]string{"a/memory.max": "3000\n", "a/memory.high": "2000\n"}, 2000},
		"version 1": {"3:cpu:/c\n2:blkio,memory:/docker/x\n", map[string]string{"memory/memory.limit_in_bytes": "1000\n", "c/memory.max": "1\n"}, 1000},
		"outside":   {"0::/../..\n", map[string]string{"memory.max": "1000\n"}, 1000},
		"malformed": {"x\n0::/\n", map[string]string{"memory.max": "-5\n", "memory.high": ""}, math.MaxInt64},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.cgroups)}}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		require.Equal(t, c.want, cgroupLimit(root), name)
	}
	require.EqualValues(t, int64(math.MaxInt64), cgroupLimit(fstest.MapFS{}))
}

func TestReturnIdleCollectsOnce(t *testing.T) {
	forced := func() uint64 {
		s := []metrics.Sample{{Name: "/gc/cycles/forced:gc-cycles"}}
		metrics.Read(s)
		return s[0].Value.Uint64()
	}
	for name, c := range map[string]struct {
		bytes     int64
		collect   bool
		gcPercent int
		want      uint64
	}{
		"worthwhile": {worthwhileBytes, true, 10_000, cyclesToFree},
		"little":     {worthwhileBytes - 1, true, 10_000, 0},
		"simulated":  {worthwhileBytes, false, 10_000, 0},
		"GOGC=off":   {worthwhileBytes, true, -1, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer debug.SetGCPercent(debug.SetGCPercent(c.gcPercent))
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			before, held := forced(), c.bytes
			ReturnIdle(ctx, func() (bytes int64) { bytes, held = held, 0; return bytes }, c.collect)
			require.Zero(t, held, name)
			require.Equal(t, c.want, forced()-before, name)
		})
	}
}

func TestCollectionIsLeftToBusyOrLargeHosts(t *testing.T) {
	at := heapState{cycles: 10}
	require.True(t, heapState{cycles: 11, scanBytes: scanBytesMax}.needsCollection(at))
	require.False(t, heapState{cycles: 12}.needsCollection(at))
	require.False(t, heapState{cycles: 10, scanBytes: scanBytesMax + 1}.needsCollection(at))
}

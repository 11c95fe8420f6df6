package turn

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestKeeper(t *testing.T) {
	reuse := func(c Claim, lease time.Duration, calls int, want bool) func(*testing.T, *Keeper) {
		return func(t *testing.T, k *Keeper) {
			release, ok := k.Reuse(Request{c, lease, calls})
			if require.Equal(t, want, ok); ok {
				_, again := k.Reuse(Request{c, lease, calls})
				require.False(t, again, "a turn has one user at a time")
				release()
			}
		}
	}
	extend := func(key string, times int, each time.Duration) func(*testing.T, *Keeper) {
		return func(_ *testing.T, k *Keeper) {
			for range times {
				release := k.Extend(write(key).Merge(write("z")))
				time.Sleep(each)
				release()
			}
		}
	}
	for name, c := range map[string]struct {
		do   func(*testing.T, *Keeper) // while the turn for row a is idle
		kept bool
	}{
		"same claim":           {reuse(write("a"), Lease(time.Millisecond), 1, true), true},
		"narrower claim":       {reuse(read("a"), Lease(0), 1, true), true},
		"wider claim":          {reuse(write("a").Merge(read("b")), Lease(0), 1, false), false},
		"longer lease":         {reuse(write("a"), Lease(time.Second), 1, false), false},
		"claim of another row": {reuse(write("b"), Lease(0), 1, false), true},
		"write of another row": {extend("b", 1, 2*keepIdle), false},
		"one call left":        {extend("a", keepCallsMax-2, 2*keepIdle), true},
		"no call left":         {extend("a", keepCallsMax-1, 2*keepIdle), false},
		"shared commit":        {reuse(write("a"), Lease(0), keepCallsMax-1, true), false},
		"no time left":         {extend("a", 2, keepMax/2), false},
		"closed":               {func(_ *testing.T, k *Keeper) { k.Close() }, false},
		"closed during a use":  {func(_ *testing.T, k *Keeper) { defer k.Extend(write("a"))(); k.Close() }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var k Keeper
				var ends atomic.Int32
				k.Add(Request{write("a"), Lease(0), 1}, func() { ends.Add(1) })()
				c.do(t, &k)
				require.Equal(t, c.kept, ends.Load() == 0)
				require.Equal(t, c.kept, !k.Empty())
				time.Sleep(keepIdle)
				synctest.Wait()
				require.EqualValues(t, 1, ends.Load())
			})
		})
	}
}

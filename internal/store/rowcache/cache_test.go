package rowcache

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

// A lookup at a clock returns the database's value at that clock or misses, no matter when earlier
// reads are added to the cache.
func TestRowCacheModel(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	for seed := range uint64(testenv.Size(6, 30)) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var c Cache
		reserved, peak := 0, 0
		c.Init([]int64{0, 3 * rowChunkBytes, 100 * rowChunkBytes}[seed%3], func(n int) func() {
			reserved += n
			peak = max(peak, reserved)
			return func() { reserved -= n }
		})
		type version struct {
			since uint64
			value []byte // nil if the row does not exist
		}
		type read struct {
			key   string
			value []byte
			asOf  uint64
		}
		rows, clock := make(map[string][]version), uint64(1)
		whole := []uint64{0, c.Generation()}[seed/3%2] // the cache starts out complete
		at := func(key string, asOf uint64) (value []byte) {
			for _, v := range rows[key] {
				if v.since <= asOf {
					value = v.value
				}
			}
			return value
		}
		key := func() string { return fmt.Sprint("k", rng.IntN(2000)) }
		var late []read
		hits := 0
		for range 30_000 {
			switch rng.IntN(10) {
			case 0: // a commit, with some lookups before it is applied
				if rng.IntN(500) == 0 {
					c.Forget(clock + 1)
				}
				changes := make(map[string][]byte)
				for range 1 + rng.IntN(5) {
					k := key()
					changes[k] = nil
					if rng.IntN(5) > 0 {
						changes[k] = []byte(strings.Repeat(fmt.Sprint(clock, k), rng.IntN(60)) + k)
					}
					c.Change([]byte(k), changes[k], clock+1, whole)
				}
				if rng.IntN(700) == 0 {
					require.Zero(t, c.ReleaseIdle(), "in use")
					held := reserved
					require.EqualValues(t, held, c.ReleaseIdle())
					require.Zero(t, reserved)
				}
				for range rng.IntN(3) {
					k := key()
					if v, ok := c.Get(nil, []byte(k), clock, whole); ok {
						require.Equal(t, string(at(k, clock)), string(v))
					}
					late = append(late, read{k, at(k, clock), clock})
				}
				for k, v := range changes {
					rows[k] = append(rows[k], version{clock + 1, v})
					if rng.IntN(5) == 0 { // a reader that loads the clock before the commit and reads after it
						late = append(late, read{k, v, clock})
					}
				}
				clock++
			case 1:
				for len(late) > rng.IntN(10) {
					r := late[0]
					late = late[1:]
					c.Add([]byte(r.key), r.value, r.asOf)
				}
			default:
				k, asOf := key(), clock-min(clock-1, uint64(rng.IntN(3)))
				if v, ok := c.Get([]byte("x"), []byte(k), asOf, whole); ok {
					hits++
					require.Equal(t, "x"+string(at(k, asOf)), string(v), "seed %d: %s as of %d", seed, k, asOf)
				} else {
					late = append(late, read{k, at(k, clock), clock})
				}
			}
		}
		require.Equal(t, seed%3 > 0, hits > 100, "seed %d: %d hits", seed, hits)
		require.Equal(t, seed%3 > 0, peak > 0)
		require.LessOrEqual(t, peak, 100*rowChunkBytes)
	}
}

// Rows that are read again survive eviction.
func TestRowCacheKeepsHotRows(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	var c Cache
	c.Init(4*rowShards*rowChunkBytes, func(int) func() { return func() {} })
	value := make([]byte, 100)
	for i := range testenv.Size(150_000, 500_000) {
		c.Add(fmt.Append(nil, "once", i), value, 1)
		if hot := fmt.Append(nil, "hot", i%1000); i < 1000 {
			c.Add(hot, value, 1)
		} else {
			_, ok := c.Get(nil, hot, 1, 0)
			require.True(t, ok, "%s of %d", hot, i)
		}
	}
}

package rowcache

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"
)

// BenchmarkRowCache looks up 100-byte rows among ten million, almost none of which is in the CPU
// cache.
func BenchmarkRowCache(b *testing.B) {
	const n = 10_000_000
	var c Cache
	c.Init(4<<30, func(int) func() { return func() {} })
	key, value := make([]byte, 25), make([]byte, 110)
	set := func(i int) { binary.BigEndian.PutUint64(key[16:], uint64(i)) }
	for i := range n {
		set(i)
		c.Add(key, value, 1)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	buf := make([]byte, 0, 200)
	for b.Loop() {
		set(rng.IntN(n))
		if _, ok := c.Get(buf, key, 1, 0); !ok {
			b.Fatal("it is not there")
		}
	}
}

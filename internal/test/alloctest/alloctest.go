// Package alloctest measures how much memory tests of decoders allocate.
package alloctest

import "runtime"

// tries is how often Least runs a function that seems to have allocated too much.
const tries = 10

// Of returns how many bytes f allocates. What other goroutines allocate meanwhile counts too.
func Of(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Least is Of for a function that can be repeated: it runs again while it seems to take more
// than the bound, as others do not allocate by chance every time.
func Least(bound uint64, f func()) uint64 {
	got := Of(f)
	for i := 1; i < tries && got > bound; i++ {
		got = min(got, Of(f))
	}
	return got
}

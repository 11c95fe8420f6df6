// Package alloctest measures allocations in decoder tests.
package alloctest

import "runtime"

// tries is the maximum number of times Least runs a function.
const tries = 10

// Of returns the number of bytes that f allocates, including concurrent allocations by other
// goroutines.
func Of(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Least is like Of for a repeatable function. It reruns f while the result exceeds bound and
// returns the minimum, which filters out sporadic allocations by other goroutines.
func Least(bound uint64, f func()) uint64 {
	got := Of(f)
	for i := 1; i < tries && got > bound; i++ {
		got = min(got, Of(f))
	}
	return got
}

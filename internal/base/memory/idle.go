package memory

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// IdleTime is how long a cache must be unused before it is emptied.
	IdleTime = 15 * time.Second
	// worthwhileBytes is the least released memory that justifies a garbage collection.
	worthwhileBytes = 1 << 20
	// scanBytesMax is the size of the pointers in the heap above which a collection is left to the runtime, which
	// starts one at least every two minutes.
	scanBytesMax = 128 << 20
	// cyclesToFree is the number of collections that free an unused buffer in a sync.Pool.
	cyclesToFree = 2
)

// ReturnIdle calls release every IdleTime until ctx ends. release must empty the caches that were not used since its
// last call, and return their size.
//
// An idle process allocates nothing, so its garbage would stay resident for minutes. With collect, ReturnIdle therefore
// returns it to the operating system, unless a collection is expensive, is disabled, or has run for another reason.
func ReturnIdle(ctx context.Context, release func() (bytes int64), collect bool) {
	ticker := time.NewTicker(IdleTime)
	defer ticker.Stop()
	var released int64
	var at heapState // at the last release
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		if released >= worthwhileBytes {
			if readHeap().needsCollection(at) {
				runtime.GC()
				debug.FreeOSMemory()
			}
			trimMalloc()
			released = 0
		}
		if n := release(); n > 0 && collect {
			released, at = released+n, readHeap()
		}
	}
}

type heapState struct {
	cycles, scanBytes uint64
	disabled          bool // GOGC=off
}

func readHeap() heapState {
	s := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/gogc:percent"}}
	metrics.Read(s)
	return heapState{s[0].Value.Uint64(), s[1].Value.Uint64(), s[2].Value.Uint64() > math.MaxInt32}
}

func (h heapState) needsCollection(atRelease heapState) bool {
	return !h.disabled && h.scanBytes <= scanBytesMax && h.cycles < atRelease.cycles+cyclesToFree
}

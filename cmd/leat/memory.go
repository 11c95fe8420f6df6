package main

import (
	"os"
	"runtime/debug"
)

// serveGCPercent is the default GOGC of serve. Nearly all of the heap is record batches, which
// contain no pointers and whose buffers the listener reuses. Collecting this often has no
// measurable CPU cost, and uses a sixth less memory than 50.
const serveGCPercent = 25

// serveTailCacheBytes is the default of --tail-cache-bytes, half of the library's. Network clients
// have buffers along the connection, so this is enough for consumers that keep up; lagging
// consumers read from the kernel's page cache.
const serveTailCacheBytes = 16 << 20

// tuneMemory reduces the unused memory that serve retains. GOGC in the environment takes
// precedence.
func tuneMemory() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(serveGCPercent)
	}
	tuneMalloc()
}

package serve

import (
	"os"
	"sync"

	"github.com/leatlog/leat/internal/base/memory"
)

// serveTailCacheBytes is the default of --tail-cache-bytes, half of the library's. Network clients
// have buffers along the connection, so this is enough for consumers that keep up; lagging
// consumers read from the kernel's page cache.
const serveTailCacheBytes = 16 << 20

// gcTuned keeps tests, which serve several times in one process, from starting several tuners.
var gcTuned sync.Once

// tuneMemory reduces the unused memory that serve retains. GOGC in the environment takes
// precedence.
func tuneMemory(budget int64) {
	if os.Getenv("GOGC") == "" {
		gcTuned.Do(func() { startGCTuner(memory.Resolve(budget).Scale(garbageBytes)) })
	}
	tuneMalloc()
}

package vlog

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/diskfs"
)

// Bulk writes would fill the page cache. That displaces the host's own data, and getting new pages can take most of a
// producer's CPU time. The log therefore evicts its older files, so that the kernel reuses their pages. It keeps
// the newest files, and all from the oldest one that a consumer is reading.

const (
	// cachedFiles is the number of full files that always stay.
	cachedFiles = 4
	// readerPatience is how long a consumer counts as running after a fetch. One that fetches less often is not limited
	// by the disk.
	readerPatience = 2 * time.Second
)

// pageCache decides which files leave the page cache.
type pageCache struct {
	following atomic.Bool // a consumer has fetched without reading a file since the last eviction

	mu     sync.Mutex
	first  uint64               // the oldest file that was written since Open, and has not been evicted
	readAt map[uint64]time.Time // the last fetch that ended in each file
}

// Reading records that a consumer has yet to read batches in file n or after it.
func (l *Log) Reading(n uint64) { l.cache.reading(n, time.Now()) }

// Following records a fetch that needed no file. Its consumer may be at the end of a partition, and fall behind any time.
func (l *Log) Following() {
	if !l.cache.following.Load() {
		l.cache.following.Store(true)
	}
}

// EvictBefore evicts the files that need not stay, now that writes have reached file n. It takes milliseconds for each.
func (l *Log) EvictBefore(n uint64) {
	from, to := l.cache.takeEvictable(n, time.Now())
	for ; from < to && l.onDisk; from++ {
		diskfs.Evict(l.Path(from))
	}
}

// Prefetch starts to read batches into the page cache, and does not wait for the disk.
func (l *Log) Prefetch(refs []Ref) {
	if !l.onDisk {
		return
	}
	var extents []diskfs.Extent // of one file
	for i, ref := range refs {
		from := cryptfs.StoredSize(l.fs, int64(ref.Offset))
		to := cryptfs.StoredSize(l.fs, int64(ref.Offset)+int64(ref.Size))
		if last := len(extents) - 1; last >= 0 && extents[last].To == from {
			extents[last].To = to
		} else {
			extents = append(extents, diskfs.Extent{From: from, To: to})
		}
		if i+1 == len(refs) || refs[i+1].File != ref.File {
			diskfs.Prefetch(l.Path(ref.File), extents)
			extents = extents[:0]
		}
	}
}

func (c *pageCache) reading(n uint64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.readAt[n]; !known { // keeps the map small while nothing is written
		c.forgetStopped(now)
	}
	c.readAt[n] = now
}

// takeEvictable returns the range of files to evict when file n begins, and counts them as evicted.
func (c *pageCache) takeEvictable(n uint64, now time.Time) (from, to uint64) {
	if c.following.Swap(false) {
		// The tail cache can be as large as a file, so it may begin one file before that which has just ended.
		c.reading(n-min(n, 2), now)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetStopped(now)
	to = n - min(n, cachedFiles)
	for file := range c.readAt {
		to = min(to, file)
	}
	from = c.first
	c.first = max(from, to)
	return from, c.first
}

func (c *pageCache) forgetStopped(now time.Time) {
	maps.DeleteFunc(c.readAt, func(_ uint64, at time.Time) bool { return now.Sub(at) > readerPatience })
}

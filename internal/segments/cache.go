package segments

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/bucket"
	"github.com/leatlog/leat/internal/statelog"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	// CacheBytes bounds the segments in memory, including those being downloaded. A larger segment has the cache
	// to itself.
	CacheBytes = 64 << 20
	// entryBytesMin is the least that a segment counts for, which bounds the concurrent downloads.
	entryBytesMin = 1 << 20
	// holdTime is how long a segment stays after its download or last use, unless its reader is done. Otherwise
	// many readers would evict each other's segments before reading them.
	holdTime = 2 * time.Second
	// failureTime is how long readers get the error of a failed download.
	failureTime = time.Second
)

// Cache implements store.Segments. Downloads start in the order of their requests, and outlive the requests.
// Its times are real, like the network's. It is safe for concurrent use.
type Cache struct {
	b      bucket.Bucket
	faults *statelog.Log
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup // downloads and the timer's function

	mu       sync.Mutex
	entries  map[key]*entry
	admitted []*entry // being downloaded, downloaded or failed
	waiting  []*entry // at most one for each segment that a reader waits for
	bytes    int      // of admitted
	timer    *time.Timer
	metrics  CacheMetrics
}

var _ store.Segments = (*Cache)(nil)

// CacheMetrics describes the downloads of a Cache.
type CacheMetrics struct {
	Bytes, Errors int64
	Waiting       int   // segments that readers need, and that have no memory yet
	Err           error // of the last download
}

type key struct {
	id      base.PartitionID
	segment layout.Segment
}

type entry struct {
	key
	ready  func() // nil for a prefetch
	ended  bool   // the download has set data or err
	data   []byte
	err    error
	expiry time.Time // from when it may be evicted, or its error ends
}

func (e *entry) size() int { return max(int(e.segment.Size), entryBytesMin) }

// NewCache returns an empty Cache, which must be closed.
func NewCache(b bucket.Bucket, faults *statelog.Log) *Cache {
	c := &Cache{b: b, faults: faults, entries: make(map[key]*entry)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// Get implements store.Segments.
func (c *Cache) Get(id base.PartitionID, s layout.Segment, ready func()) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, store.ErrClosed
	}
	k, now := key{id, s}, time.Now()
	e := c.entries[k]
	if e != nil && e.err != nil && !now.Before(e.expiry) {
		c.evictLocked(e)
		e = nil
	}
	switch {
	case e == nil:
		e = &entry{key: k, ready: ready}
		c.entries[k], c.waiting = e, append(c.waiting, e)
		c.admitLocked()
	case !e.ended:
		e.ready = ready
	case e.err != nil:
		return nil, e.err
	default:
		e.expiry = now.Add(holdTime)
		return e.data, nil
	}
	return nil, store.ErrDownloading
}

// Prefetch implements store.Segments. It leaves half of the cache to the segments that readers need now.
func (c *Cache) Prefetch(id base.PartitionID, s layout.Segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := &entry{key: key{id, s}}
	if c.entries[e.key] != nil || len(c.waiting) > 0 || c.ctx.Err() != nil {
		return
	}
	held, now := e.size(), time.Now()
	for _, o := range c.admitted {
		if !o.ended || o.expiry.After(now) {
			held += o.size()
		}
	}
	if held <= CacheBytes/2 {
		c.entries[e.key], c.waiting = e, append(c.waiting, e)
		c.admitLocked()
	}
}

// Done implements store.Segments.
func (c *Cache) Done(id base.PartitionID, s layout.Segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key{id, s}]; e != nil && e.data != nil {
		e.expiry = time.Now()
		c.admitLocked()
	}
}

// admitLocked starts the waiting downloads for which there is memory.
func (c *Cache) admitLocked() {
	for len(c.waiting) > 0 && c.ctx.Err() == nil {
		if e := c.waiting[0]; c.bytes == 0 || c.bytes+e.size() <= CacheBytes {
			c.waiting[0] = nil
			c.waiting, c.admitted, c.bytes = c.waiting[1:], append(c.admitted, e), c.bytes+e.size()
			c.work.Go(func() { c.download(e) })
			continue
		}
		var oldest *entry
		for _, e := range c.admitted {
			if e.ended && (oldest == nil || e.expiry.Before(oldest.expiry)) {
				oldest = e
			}
		}
		if oldest == nil {
			return // the end of a download continues
		}
		if wait := time.Until(oldest.expiry); wait > 0 {
			c.stopTimerLocked()
			c.work.Add(1)
			c.timer = time.AfterFunc(wait, func() {
				defer c.work.Done()
				c.mu.Lock()
				defer c.mu.Unlock()
				c.admitLocked()
			})
			return
		}
		c.evictLocked(oldest)
	}
}

func (c *Cache) stopTimerLocked() {
	if c.timer != nil && c.timer.Stop() {
		c.work.Done()
	}
}

func (c *Cache) evictLocked(e *entry) {
	delete(c.entries, e.key)
	c.admitted, c.bytes = slices.DeleteFunc(c.admitted, func(o *entry) bool { return o == e }), c.bytes-e.size()
}

func (c *Cache) download(e *entry) {
	data, err := Get(c.ctx, c.b, e.id, e.segment)
	if err != nil && c.ctx.Err() == nil {
		c.faults.Repeated(slog.LevelError, c, err, "reading from tiered storage failed")
	}
	c.mu.Lock()
	e.ended, e.data, e.err, e.expiry = true, data, err, time.Now().Add(holdTime)
	c.metrics.Bytes, c.metrics.Err = c.metrics.Bytes+int64(len(data)), err
	if err != nil {
		c.metrics.Errors++
		e.expiry = time.Now().Add(failureTime)
	}
	ready := e.ready
	c.admitLocked()
	c.mu.Unlock()
	if ready != nil {
		ready()
	}
}

// Metrics returns the current metrics.
func (c *Cache) Metrics() CacheMetrics {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.metrics
	m.Waiting = len(c.waiting)
	return m
}

// Close cancels the downloads and wakes their readers, which then get store.ErrClosed.
func (c *Cache) Close() {
	c.mu.Lock()
	c.cancel()
	c.stopTimerLocked()
	waiting := c.waiting
	c.waiting = nil
	c.mu.Unlock()
	for _, e := range waiting {
		if e.ready != nil {
			e.ready()
		}
	}
	c.work.Wait()
}

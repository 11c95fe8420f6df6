package segments

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	// CacheBytes bounds the segments in memory, including those being downloaded. A larger segment has the cache
	// to itself.
	CacheBytes = 64 << 20
	// cacheBytesMin lets one segment be read while the next is downloaded, under any memory budget.
	cacheBytesMin = 3 * store.SegmentBytes
	// entryBytesMin is the least that a segment counts for, which bounds the concurrent downloads.
	entryBytesMin = 1 << 20
	// holdTime is how long an unfinished segment stays after its download or last use, although a reader is blocked.
	// abandonTime is how long it stays although it prevents a prefetch.
	holdTime, abandonTime = 2 * time.Second, time.Minute
	// blockedMisses is the number of requests for a segment, with no hit in between, that show a blocked reader.
	blockedMisses = 3
	// refetchInterval is the least time between two evictions of unfinished segments for ones that were evicted unfinished.
	// evictedMax bounds how many of those are remembered.
	refetchInterval, evictedMax = 10 * time.Second, 4096
	// probeInterval is the time after which readers that lack memory are woken again.
	probeInterval = 250 * time.Millisecond
	// failureTime is how long readers get the error of a failed download.
	failureTime = time.Second
)

// Cache implements store.Segments. Downloads start in the order of their requests, and outlive the requests.
// Its times are real, like the network's. It is safe for concurrent use.
//
// A consumer asks for segments of all its partitions, which may not fit, and then works on those that it gets. Evicting
// these for the others would download each many times. So a segment that is not read to its end makes room only for a
// reader that is blocked. The Cache finds those by waking the readers: a blocked one asks again at once, and gets nothing.
// The partitions of a slow queue look like separate blocked readers, so refetchInterval limits how often they take turns.
type Cache struct {
	b      bucket.Bucket
	limit  int // CacheBytes, scaled
	faults *statelog.Log
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup // downloads, wakings and the timer's function

	mu       sync.Mutex
	entries  map[key]*entry
	admitted []*entry // being downloaded, downloaded or failed
	waiting  []*entry // at most one for each segment that a reader waits for
	bytes    int      // of admitted
	hits     uint64
	// evicted has the segments that were evicted unfinished, and refetched is when one last displaced another.
	evicted   map[key]bool
	refetched time.Time
	timer     *time.Timer // of the next probe, or nil
	metrics   CacheMetrics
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
	ready   func() // nil for a prefetch
	started bool   // it is admitted
	ended   bool   // the download has set data or err
	done    bool   // its last reader does not need it again
	data    []byte
	partial []byte // what a failed download has left for the next
	err     error
	used    time.Time // the end of the download, or the last hit

	// While it waits: the requests since the last probe, and since Cache.hits became hits.
	requests, misses int
	hits             uint64
}

// spent reports whether e can be evicted: it is of no further use, or has not been used for the time idle.
func (e *entry) spent(now time.Time, idle time.Duration) bool {
	if e.err != nil {
		idle = failureTime
	}
	return e.ended && (e.done || now.Sub(e.used) >= idle)
}

// never is the idle time at which only finished segments are spent.
const never = time.Duration(math.MaxInt64)

func (e *entry) size() int { return max(int(e.segment.Size), entryBytesMin) }

// NewCache returns an empty Cache, which must be closed.
func NewCache(b bucket.Bucket, budget memory.Budget, faults *statelog.Log) *Cache {
	c := &Cache{b: b, limit: max(budget.Scale(CacheBytes), cacheBytesMin), faults: faults, entries: make(map[key]*entry), evicted: make(map[key]bool)}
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
	var partial []byte
	if e != nil && e.err != nil && e.spent(now, never) {
		c.evictLocked(e)
		e, partial = nil, e.partial
	}
	switch {
	case e == nil:
		e = &entry{key: k, partial: partial}
		c.entries[k], c.waiting = e, append(c.waiting, e)
	case e.err != nil:
		return nil, e.err
	case e.ended:
		c.hits++
		e.used, e.done = now, false
		return e.data, nil
	}
	e.ready = ready
	if c.admitLocked(never); !e.started {
		e.partial = nil // it has no memory
		c.missLocked(e)
	}
	return nil, store.ErrDownloading
}

// missLocked handles a request for a segment that has no memory.
func (c *Cache) missLocked(e *entry) {
	if e.hits != c.hits {
		e.hits, e.misses = c.hits, 0
	}
	e.misses++
	e.requests++
	switch {
	case c.victimLocked(holdTime) == nil, c.evicted[e.key] && time.Since(c.refetched) < refetchInterval:
	case e.misses >= blockedMisses && c.evicted[e.key]: // it waits for its turn
		c.refetched = time.Now()
		c.admitFirstLocked(holdTime)
	case e.misses >= blockedMisses:
		c.waiting = slices.Insert(slices.DeleteFunc(c.waiting, func(o *entry) bool { return o == e }), 0, e)
		c.admitFirstLocked(holdTime)
	case e.requests < blockedMisses:
		c.work.Go(e.ready)
	}
	if c.timer == nil && !e.started {
		c.work.Add(1)
		c.timer = time.AfterFunc(probeInterval, c.probe)
	}
}

// probe wakes the readers that have asked for a waiting segment since the last probe.
func (c *Cache) probe() {
	defer c.work.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timer = nil
	for _, e := range c.waiting {
		if e.requests > 0 {
			e.requests = 0
			c.work.Go(e.ready)
		}
	}
}

// Prefetch implements store.Segments. It leaves half of the cache to the segments that readers need now. A sole reader
// may exceed that by its next segment, because half of a small cache does not hold two.
func (c *Cache) Prefetch(id base.PartitionID, s layout.Segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := &entry{key: key{id, s}}
	if c.entries[e.key] != nil || len(c.waiting) > 0 || c.ctx.Err() != nil {
		return
	}
	held, others, now := e.size(), 0, time.Now()
	for _, o := range c.admitted {
		if !o.spent(now, abandonTime) {
			held, others = held+o.size(), others+1
		}
	}
	if held <= c.limit/2 || others <= 1 && held <= c.limit {
		c.entries[e.key], c.waiting = e, append(c.waiting, e)
		c.admitLocked(abandonTime)
	}
}

// Done implements store.Segments.
func (c *Cache) Done(id base.PartitionID, s layout.Segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key{id, s}]; e != nil && e.data != nil {
		e.done = true
		c.admitLocked(never)
	}
}

// ReleaseIdle evicts the idle segments that have been read to their end, and returns their size. The others may belong to a
// slow reader, and downloads cost money.
func (c *Cache) ReleaseIdle() (bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range slices.Clone(c.admitted) {
		if e.done && time.Since(e.used) >= memory.IdleTime {
			bytes += int64(len(e.data))
			c.evictLocked(e)
		}
	}
	c.admitLocked(never)
	return bytes
}

// admitLocked starts the waiting downloads for which there is memory, apart from segments that are spent after idle.
func (c *Cache) admitLocked(idle time.Duration) {
	for len(c.waiting) > 0 && c.admitFirstLocked(idle) {
	}
}

func (c *Cache) admitFirstLocked(idle time.Duration) bool {
	e := c.waiting[0]
	for c.bytes > 0 && c.bytes+e.size() > c.limit {
		victim := c.victimLocked(idle)
		if victim == nil {
			return false
		}
		c.evictLocked(victim)
	}
	c.waiting[0], e.started = nil, true
	c.waiting, c.admitted, c.bytes = c.waiting[1:], append(c.admitted, e), c.bytes+e.size()
	c.work.Go(func() { c.download(e) })
	return true
}

// victimLocked returns the segment to evict among those that are spent after idle, or nil.
func (c *Cache) victimLocked(idle time.Duration) (victim *entry) {
	now := time.Now()
	for _, e := range c.admitted {
		if e.spent(now, idle) && (victim == nil || e.done && !victim.done || e.done == victim.done && e.used.Before(victim.used)) {
			victim = e
		}
	}
	return victim
}

func (c *Cache) evictLocked(e *entry) {
	delete(c.entries, e.key)
	if delete(c.evicted, e.key); e.data != nil && !e.done {
		if len(c.evicted) >= evictedMax {
			clear(c.evicted)
		}
		c.evicted[e.key] = true
	}
	c.admitted, c.bytes = slices.DeleteFunc(c.admitted, func(o *entry) bool { return o == e }), c.bytes-e.size()
}

func (c *Cache) download(e *entry) {
	data, err := Get(c.ctx, c.b, e.id, e.segment, e.partial)
	if err != nil && c.ctx.Err() == nil {
		c.faults.Repeated(slog.LevelError, c, err, "reading from tiered storage failed")
	}
	c.mu.Lock()
	if e.partial = nil; err != nil {
		if len(data) > 0 {
			e.partial = data
		}
		data = nil
	}
	e.ended, e.data, e.err, e.used = true, data, err, time.Now()
	c.metrics.Bytes, c.metrics.Err = c.metrics.Bytes+int64(len(data)), err
	if err != nil {
		c.metrics.Errors++
	}
	ready := e.ready
	c.admitLocked(never)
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
	if c.timer != nil && c.timer.Stop() {
		c.work.Done()
	}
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

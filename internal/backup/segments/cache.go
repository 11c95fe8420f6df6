package segments

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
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
	// holdTime is how long an unfinished segment stays without progress, although a reader is blocked. stayTime is
	// how long it stays after its download even with progress.
	holdTime, stayTime = 2 * time.Second, 10 * time.Second
	// abandonTime is how long an unfinished segment stays without progress, although it prevents a prefetch.
	abandonTime = time.Minute
	// blockedMisses is the number of requests for a segment, with no progress in between, that show a blocked reader.
	blockedMisses = 3
	// refetchInterval is the least time between two evictions of unfinished segments for ones that were evicted unfinished.
	// evictedMax bounds how many of those are remembered.
	refetchInterval, evictedMax = 10 * time.Second, 4096
	// probeInterval is the time after which readers that lack memory are woken again.
	probeInterval = 250 * time.Millisecond
	// failureTime is how long readers get the error of a failed download.
	failureTime = time.Second
)

// Cache implements db.Segments. Downloads start in the order of their requests, and outlive the requests.
// Its times are real, like the network's. It is safe for concurrent use.
//
// A consumer asks for segments of all its partitions, which may not fit, and then works on those that it gets. Evicting
// these for the others would download each many times. So a segment that is not read to its end makes room only for a
// reader that is blocked. The Cache finds those by waking the readers: a blocked one asks again at once, and gets nothing.
// The partitions of a slow queue look like separate blocked readers, so refetchInterval limits how often one displaces another.
//
// A read is progress if it starts further into the segment than all reads before it. A consumer that fetches a failed
// record again and again makes none, so its segment is the first to make room, and the last to get room again.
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
	progress uint64   // counts the reads that were progress
	// evicted has the segments that were evicted unfinished, with their entry.stalled. refetched is when one last
	// displaced another.
	evicted   map[key]bool
	refetched time.Time
	timer     *time.Timer // of the next probe, or nil
	metrics   CacheMetrics
}

var _ db.Segments = (*Cache)(nil)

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

	loaded  time.Time // the end of the download
	used    time.Time // the end of the download, or the last progress
	next    uint32    // the least position at which a read is progress
	stalled bool      // the last read was no progress

	// While it waits: the requests since the last probe, and since Cache.progress became progress.
	requests, misses int
	progress         uint64
}

// An evictionRule reports whether a segment must make room: spent, abandoned or overdue.
type evictionRule func(e *entry, now time.Time) bool

// spent reports whether e is of no further use. It then makes room for any segment.
func spent(e *entry, now time.Time) bool {
	return e.done || e.err != nil && now.Sub(e.loaded) >= failureTime
}

// abandoned reports whether e makes room for a prefetch.
func abandoned(e *entry, now time.Time) bool {
	return spent(e, now) || e.ended && now.Sub(e.used) >= abandonTime
}

// overdue reports whether e makes room for a blocked reader.
func overdue(e *entry, now time.Time) bool {
	return spent(e, now) || e.ended && (now.Sub(e.used) >= holdTime || now.Sub(e.loaded) >= stayTime)
}

func (e *entry) size() int { return max(int(e.segment.Size), entryBytesMin) }

// NewCache returns an empty Cache, which must be closed.
func NewCache(b bucket.Bucket, budget memory.Budget, faults *statelog.Log) *Cache {
	c := &Cache{b: b, limit: max(budget.Scale(CacheBytes), cacheBytesMin), faults: faults, entries: make(map[key]*entry), evicted: make(map[key]bool)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// Get implements db.Segments.
func (c *Cache) Get(id base.PartitionID, s layout.Segment, position uint32, ready func()) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, storetype.ErrClosed
	}
	k, now := key{id, s}, time.Now()
	e := c.entries[k]
	var partial []byte
	if e != nil && e.err != nil && spent(e, now) {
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
		if e.done { // another reader starts
			e.done, e.next = false, 0
		}
		e.stalled = position < e.next
		if !e.stalled {
			c.progress++
			e.used, e.next = now, position+1
		}
		return e.data, nil
	}
	e.ready = ready
	c.admitLocked(spent)
	if !e.started {
		e.partial = nil // it has no memory
		c.missLocked(e)
	}
	return nil, storetype.ErrDownloading
}

// missLocked handles a request for a segment that has no memory.
func (c *Cache) missLocked(e *entry) {
	if e.progress != c.progress {
		e.progress, e.misses = c.progress, 0
	}
	e.misses++
	e.requests++
	_, wasEvicted := c.evicted[e.key]
	switch {
	case c.victimLocked(overdue) == nil, wasEvicted && time.Since(c.refetched) < refetchInterval:
	case e.misses >= blockedMisses && wasEvicted:
		// The room goes to the first segment whose reader was making progress, or else to the first.
		c.refetched = time.Now()
		first := slices.IndexFunc(c.waiting, func(o *entry) bool { return !c.evicted[o.key] })
		c.displaceLocked(c.waiting[max(first, 0)])
	case e.misses >= blockedMisses:
		c.displaceLocked(e)
	case e.requests < blockedMisses:
		c.work.Go(e.ready)
	}
	if c.timer == nil && !e.started {
		c.work.Add(1)
		c.timer = time.AfterFunc(probeInterval, c.probe)
	}
}

// displaceLocked moves a waiting segment to the front, and evicts overdue segments for it.
func (c *Cache) displaceLocked(e *entry) {
	c.waiting = slices.Insert(slices.DeleteFunc(c.waiting, func(o *entry) bool { return o == e }), 0, e)
	c.admitFirstLocked(overdue)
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

// Prefetch implements db.Segments. It leaves half of the cache to the segments that readers need now. A sole reader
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
		if !abandoned(o, now) {
			held, others = held+o.size(), others+1
		}
	}
	if held <= c.limit/2 || others <= 1 && held <= c.limit {
		c.entries[e.key], c.waiting = e, append(c.waiting, e)
		c.admitLocked(abandoned)
	}
}

// Done implements db.Segments.
func (c *Cache) Done(id base.PartitionID, s layout.Segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key{id, s}]; e != nil && e.data != nil {
		e.done = true
		c.admitLocked(spent)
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
	c.admitLocked(spent)
	return bytes
}

// admitLocked starts the waiting downloads for which there is memory, after evicting the segments that the rule allows.
func (c *Cache) admitLocked(rule evictionRule) {
	for len(c.waiting) > 0 && c.admitFirstLocked(rule) {
	}
}

func (c *Cache) admitFirstLocked(rule evictionRule) bool {
	e := c.waiting[0]
	for c.bytes > 0 && c.bytes+e.size() > c.limit {
		victim := c.victimLocked(rule)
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

// victimLocked returns the segment to evict among those that the rule allows, or nil.
func (c *Cache) victimLocked(rule evictionRule) (victim *entry) {
	now := time.Now()
	for _, e := range c.admitted {
		if rule(e, now) && (victim == nil || e.done && !victim.done || e.done == victim.done && e.used.Before(victim.used)) {
			victim = e
		}
	}
	return victim
}

func (c *Cache) evictLocked(e *entry) {
	delete(c.entries, e.key)
	delete(c.evicted, e.key)
	if e.data != nil && !e.done {
		if len(c.evicted) >= evictedMax {
			clear(c.evicted)
		}
		c.evicted[e.key] = e.stalled
	}
	c.admitted, c.bytes = slices.DeleteFunc(c.admitted, func(o *entry) bool { return o == e }), c.bytes-e.size()
}

func (c *Cache) download(e *entry) {
	data, err := Get(c.ctx, c.b, e.id, e.segment, e.partial)
	if err != nil && c.ctx.Err() == nil {
		c.faults.Repeated(slog.LevelError, c, err, "reading from tiered storage failed")
	}
	c.mu.Lock()
	e.partial = nil
	if err != nil {
		if len(data) > 0 {
			e.partial = data
		}
		data = nil
	}
	now := time.Now()
	e.ended, e.data, e.err, e.loaded, e.used = true, data, err, now, now
	c.metrics.Bytes, c.metrics.Err = c.metrics.Bytes+int64(len(data)), err
	if err != nil {
		c.metrics.Errors++
	}
	ready := e.ready
	c.admitLocked(spent)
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

// Close cancels the downloads and wakes their readers, which then get storetype.ErrClosed.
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

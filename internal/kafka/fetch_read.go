package kafka

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// readAll reads the available batches, up to limit bytes except for the first batch. urgent reports
// whether to respond immediately, because of a new error or a redirect.
func (f *fetcher) readAll() (total int, urgent bool) {
	f.release() // buffers of the previous pass
	f.downloading = false
	sure := f.readParallel()
	for i := range f.parts {
		one := &f.parts[i]
		if one.replica == nil {
			one.clear()
			urgent = urgent || !one.missing
			continue
		}
		capacity, before := f.limit-total, -1
		if i >= sure {
			one.clear()
			one.loadBounds()
			if total > 0 && capacity <= 0 {
				continue
			}
			before = len(f.leases[0].buffers)
			one.read(&f.leases[0], capacity)
		}
		if errors.Is(one.failed, storetype.ErrDownloading) { // the replica wakes its watchers later
			one.failed = nil
			if f.conn.isNode() { // a node takes an empty result below the end for a gap that compaction has left
				one.fetch.HighWatermark, one.fetch.LastStable = one.from, one.from
			} else {
				f.downloading = true
			}
		}
		if one.remoteFailed { // in the previous pass
			one.code, one.remoteFailed = kafkatype.None, false
		}
		if one.isAtHole() && f.conn.isNode() { // the node then asks the other replicas by itself
			one.code, one.failed, urgent = kafkatype.CorruptMessage, nil, true
		} else if one.isAtHole() {
			f.readHole(one, capacity)
		}
		if one.failed != nil && len(one.fetch.Batches) == 0 {
			// A failure of the bucket lasts, and clients repeat the Fetch at once. A node pauses by itself.
			one.code, one.remoteFailed = f.conn.code(one.failed), errors.Is(one.failed, storetype.ErrRemote) && !f.conn.isNode()
			urgent = urgent || !one.remoteFailed
		}
		// Behind an open Update, Read reports a lower high watermark. A node needs that, because it skips to the high watermark
		// after an empty result. A client would take it for the end of the partition.
		if len(one.fetch.Batches) == 0 && !f.conn.isNode() {
			one.fetch.HighWatermark = max(one.fetch.HighWatermark, one.replica.HighWatermark())
		}
		if total > 0 && one.fetch.Bytes > capacity { // only the first batch may exceed the limit
			one.fetch.Batches, one.fetch.Bytes, one.fetch.Aborted = one.fetch.Batches[:0], 0, one.fetch.Aborted[:0]
			if before >= 0 {
				f.leases[0].cut(before)
			}
		}
		total += one.fetch.Bytes
	}
	return total, urgent
}

// holeReader is a Topic that can read from other nodes. ReadHole completes a Replica.Read that has failed at a corrupt
// batch, and reports whether another replica had the batch.
type holeReader interface {
	ReadHole(ctx context.Context, partition int32, f *storetype.Fetch, from base.Offset, maxBytes int) bool
}

// isAtHole reports whether the last read began at a batch that the local replica cannot read.
func (one *fetched) isAtHole() bool {
	return one.failed != nil && len(one.fetch.Batches) == 0 && errors.Is(one.failed, storetype.ErrCorrupt) && !errors.Is(one.failed, storetype.ErrFailed)
}

// readHole replaces a failed read with the batches of another replica, if there is one that has them.
func (f *fetcher) readHole(one *fetched, capacity int) {
	others, ok := one.topic.(holeReader)
	if ok && others.ReadHole(f.conn.ctx, one.number, &one.fetch, one.from, min(capacity, one.maxBytes)) {
		one.failed = nil
	}
}

// hasBacklog reports whether the last read left out readable records. Batches are returned whole, so such a
// response may never reach a MinBytes near its limits, and each Fetch would wait for the maximum time.
func (f *fetcher) hasBacklog() bool {
	for i := range f.parts {
		one := &f.parts[i]
		next := max(one.from, one.fetch.LogStart) // a read passes deleted transaction markers
		end := one.fetch.HighWatermark
		if one.fetch.Committed {
			end = one.fetch.LastStable
		}
		if n := len(one.fetch.Batches); n > 0 {
			h, _ := recordbatch.ParseHeader(one.fetch.Batches[n-1]) // the store has verified it
			next = h.LastOffset() + 1
		}
		if one.replica != nil && next < end {
			return true
		}
	}
	return false
}

// loadBounds records the replica's log start offset, high watermark and last stable offset without
// reading batches.
func (one *fetched) loadBounds() {
	f := &one.fetch
	f.HighWatermark, f.LogStart = one.replica.HighWatermark(), one.replica.LogStart()
	f.LastStable = min(one.replica.LastStable(), f.HighWatermark)
}

// clear discards the result of the last read.
func (one *fetched) clear() {
	one.fetch.Batches, one.fetch.Bytes, one.fetch.Aborted = one.fetch.Batches[:0], 0, one.fetch.Aborted[:0]
	one.ahead, one.failed = false, nil
}

// read reads up to about capacity bytes from the partition's replica.
func (one *fetched) read(buffers *lease, capacity int) {
	one.clear()
	one.fetch.Alloc = buffers.alloc
	one.loadBounds()
	if one.from > one.fetch.HighWatermark && (one.follows || !one.confirmed) {
		one.ahead = true
		return
	}
	one.failed = one.replica.Read(&one.fetch, one.from, min(capacity, one.maxBytes))
}

const (
	// readersMax is the maximum number of partitions that a Fetch reads in parallel. A client is
	// often idle until the response arrives.
	readersMax = 4
	// catchingUpBytes is how much the previous Fetch must have read from disk to enable parallel
	// reads.
	catchingUpBytes = 256 << 10
)

// readers returns how many partitions the next Fetch reads in parallel. A client that is catching
// up gets several, because disk reads spend their time on copies and checksums.
func (c *conn) readers() int {
	if c.fetchedFromDisk < catchingUpBytes {
		return 1
	}
	return min(runtime.GOMAXPROCS(0), readersMax)
}

// readParallel concurrently reads the leading partitions whose byte limits together fit f.limit. It
// reads fewer if their first batches exceed those limits. It returns the number of partitions read.
func (f *fetcher) readParallel() (n int) {
	if len(f.leases) == 1 {
		return 0
	}
	for most := 0; n < len(f.parts); n++ {
		most += min(max(f.parts[n].maxBytes, 0), f.limit)
		if most > f.limit {
			break
		}
	}
	if n < 2 {
		return 0
	}
	var next, bytes atomic.Int64
	work := func(buffers *lease) {
		for bytes.Load() <= int64(f.limit) {
			i := int(next.Add(1)) - 1
			if i >= n {
				return
			}
			if one := &f.parts[i]; one.replica != nil {
				one.read(buffers, f.limit)
				bytes.Add(int64(one.fetch.Bytes))
			}
		}
	}
	var wg sync.WaitGroup
	for i := 1; i < min(len(f.leases), n); i++ {
		wg.Go(func() { work(&f.leases[i]) })
	}
	work(&f.leases[0])
	wg.Wait()
	return min(n, int(next.Load()))
}

// discard drops all batches that were read, including references to the store's memory.
func (f *fetcher) discard() {
	for i := range f.parts {
		f.parts[i].clear()
		f.parts[i].fetch.Batches = nil
	}
	f.release()
}

// release returns the read buffers to the pool.
func (f *fetcher) release() {
	for i := range f.leases {
		f.leases[i].release()
	}
}

// leasedBytes returns the size of the read buffers, which approximates the bytes read from disk.
func (f *fetcher) leasedBytes() (n int) {
	for i := range f.leases {
		n += f.leases[i].bytes
	}
	return n
}

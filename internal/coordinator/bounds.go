package coordinator

import (
	"context"
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// logBounds are the log start offset and the high watermark of a partition.
type logBounds struct{ start, end base.Offset }

// needs reports whether a group would read other records without its committed offset: the partition
// has records, and retention has not passed the offset. Stale bounds are safe, because the log start
// offset only grows.
func (b logBounds) needs(committed int64) bool {
	return b.start < b.end && int64(b.start) <= committed
}

// boundsLookup gets the bounds of partitions in the background, because their replicas may be
// remote or unavailable. The bounds that one expiry check requests are used by the next.
type boundsLookup struct {
	ctx    context.Context // ends when the group partition is unloaded
	lookUp func(context.Context, TopicID, int32) (start, end base.Offset, err error)
	wg     sync.WaitGroup

	mu      sync.Mutex
	running bool
	found   map[topicPartition]logBounds
}

// get returns the bounds of a partition, if the last lookup found them.
func (l *boundsLookup) get(p topicPartition) (b logBounds, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b, ok = l.found[p]
	return b, ok
}

// start looks up the bounds of partitions, unless a lookup is in progress.
func (l *boundsLookup) start(partitions map[topicPartition]struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running {
		return
	}
	if len(partitions) == 0 {
		l.found = nil
		return
	}
	l.running = true
	l.wg.Go(func() {
		found := make(map[topicPartition]logBounds, len(partitions))
		for p := range partitions {
			// After an error the bounds stay unknown, so the offset is kept until the next lookup.
			if start, end, err := l.lookUp(l.ctx, p.topic, p.partition); err == nil {
				found[p] = logBounds{start, end}
			}
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.running, l.found = false, found
	})
}

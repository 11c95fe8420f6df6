package coordinator

import (
	"context"
	"log/slog"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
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
	faults *statelog.Log
	wg     sync.WaitGroup

	mu      sync.Mutex
	running chan struct{} // closed when the lookup in progress ends; nil if there is none
	found   map[topicPartition]logBounds
}

// get returns the bounds of a partition, if the last lookup found them.
func (l *boundsLookup) get(p topicPartition) (b logBounds, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b, ok = l.found[p]
	return b, ok
}

// start looks up the bounds of partitions, given with their topics' names, unless a lookup is in progress.
func (l *boundsLookup) start(partitions map[topicPartition]string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running != nil {
		return
	}
	if len(partitions) == 0 {
		l.found = nil
		l.faults.End(l)
		return
	}
	l.running = make(chan struct{})
	l.wg.Go(func() {
		found := l.lookUpAll(partitions)
		l.mu.Lock()
		defer l.mu.Unlock()
		close(l.running)
		l.running, l.found = nil, found
	})
}

// await blocks until the lookup in progress, if any, has ended.
func (l *boundsLookup) await(ctx context.Context) error {
	l.mu.Lock()
	running := l.running
	l.mu.Unlock()
	if running == nil {
		return nil
	}
	select {
	case <-running:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// lookUpAll omits the partitions whose lookup fails, so their offsets are kept. It logs once when lookups
// begin to fail, and once when all succeed again.
func (l *boundsLookup) lookUpAll(partitions map[topicPartition]string) map[topicPartition]logBounds {
	found := make(map[topicPartition]logBounds, len(partitions))
	for p, topic := range partitions {
		start, end, err := l.lookUp(l.ctx, p.topic, p.partition)
		if err == nil {
			found[p] = logBounds{start, end}
		} else if l.ctx.Err() == nil {
			l.faults.Begin(slog.LevelWarn, l, "", err, "partition bounds lookup failed; committed offsets are kept",
				"topic", topic, "partition", p.partition)
		}
	}
	if len(found) == len(partitions) {
		l.faults.End(l)
	}
	return found
}

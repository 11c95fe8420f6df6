package maintenance

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base/ratelimit"
	"github.com/leatlog/leat/internal/topic/catalog"
)

const (
	// Partitions below smallPartitionBytes are compacted in the small lane, and those from
	// largePartitionBytes on in the large lane.
	smallPartitionBytes = 256 << 20
	largePartitionBytes = 16 << 30
	// compactionSlices is the number of time slices per second in which lanes share the I/O rate.
	compactionSlices = 200
	// compactionCatchUp keeps the rate although timers fire late.
	compactionCatchUp = 50 * time.Millisecond
)

// compactionLanes lets compactions run concurrently, so that a partition waits only for others of
// similar size, and the coordinators' state for no other topic. A lane runs one compaction at a time,
// which bounds the memory.
type compactionLanes struct {
	internal, small, medium, large compactionLane
	smallBytes, largeBytes         int64

	// rate limits the I/O of all lanes, and internalRate that of the internal lane. They use real time
	// rather than the Log's clock, because they protect the disk.
	rate, internalRate *ratelimit.Limiter
}

type compactionLane struct {
	// lock is held during a compaction; see beginWork.
	lock chan struct{}
	// busy is set while a background goroutine works through the lane's due partitions.
	busy atomic.Bool
}

func newCompactionLanes(bytesPerSecond int64, limits [2]int64) *compactionLanes {
	o := ratelimit.Options{CatchUp: compactionCatchUp}
	c := &compactionLanes{
		smallBytes: cmp.Or(limits[0], smallPartitionBytes), largeBytes: cmp.Or(limits[1], largePartitionBytes),
		rate: ratelimit.New(max(0, bytesPerSecond), o), internalRate: ratelimit.New(max(0, bytesPerSecond), o),
	}
	for _, lane := range c.all() {
		lane.lock = make(chan struct{}, 1)
	}
	return c
}

func (c *compactionLanes) all() []*compactionLane {
	return []*compactionLane{&c.internal, &c.small, &c.medium, &c.large}
}

// laneFor returns the lane for a partition of the given size. A partition keeps its lane while it is
// being compacted, although it shrinks.
func (c *compactionLanes) laneFor(p *catalog.Partition, bytes int64) *compactionLane {
	switch running := compactionOf(p).running.Load(); {
	case running != nil:
		return running
	case catalog.IsInternal(p.Topic.Name):
		return &c.internal
	case bytes < c.smallBytes:
		return &c.small
	case bytes < c.largeBytes:
		return &c.medium
	}
	return &c.large
}

// spend blocks until the rate limit allows for I/O that a lane has done. The internal lane proceeds as
// if it were alone, at the expense of the others. Those share the rest equally.
func (c *compactionLanes) spend(ctx context.Context, lane *compactionLane, bytes int64) error {
	limit := c.rate.Limit()
	if limit == 0 {
		return nil
	}
	for slice := max(1, limit/compactionSlices); bytes > 0; bytes -= slice {
		n, rate := min(bytes, slice), c.rate
		if lane == &c.internal {
			c.rate.Charge(n)
			rate = c.internalRate
		}
		if err := rate.Spend(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

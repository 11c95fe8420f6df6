package produce

import (
	"context"
	"time"

	"github.com/leatlog/leat/raftmeta"
)

// IDs allocates producer IDs from reserved blocks, so that no ID is reused across restarts
// (KIP-730).
type IDs struct {
	reserve   func(ctx context.Context) (first int64, err error)
	lock      chan struct{} // capacity 1; guards next and end
	next, end int64
}

// reserveTimeout limits the wait for a new block, which in a cluster comes from the controller.
const reserveTimeout = time.Minute

// NewIDs returns an allocator that calls reserve for the first ID of each new block.
func NewIDs(reserve func(ctx context.Context) (first int64, err error)) *IDs {
	return &IDs{reserve: reserve, lock: make(chan struct{}, 1)}
}

// Next returns a unique producer ID. If a new block must be reserved, by this or a concurrent call,
// it blocks until ctx is done or for at most a minute.
func (b *IDs) Next(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, reserveTimeout)
	defer cancel()
	select {
	case b.lock <- struct{}{}:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	defer func() { <-b.lock }()
	if b.next == b.end {
		from, err := b.reserve(ctx)
		if err != nil {
			return 0, err
		}
		b.next, b.end = from, from+raftmeta.ProducerIDBlock
	}
	id := b.next
	b.next++
	return id, nil
}

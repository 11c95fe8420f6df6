package fetch

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// reader reads a cluster partition for a Consumer: from the local replica if there is one and the node is
// not sick, otherwise through Fetcher.
type reader struct {
	fetcher  *Fetcher
	part     *core.Partition
	wake     chan<- struct{}
	maxBytes int // per fetch
	// committed selects read_committed: open and aborted transactions are excluded.
	committed bool

	// remote is owned by Fetcher and guarded by its mu.
	remote fetchState
	// away is set while remote is in use.
	away atomic.Bool
	// bypassing is Fetcher.bypasses as of the last AtEnd, so that the Read that follows uses the same replica.
	bypassing atomic.Bool
	// hole is the offset at which the local replica could not be read, until the reader moves on.
	hole atomic.Pointer[base.Offset]
	// tombstonesFrom and compactedTo are those of the replica that served the last Read.
	tombstonesFrom, compactedTo atomic.Int64

	mu         sync.Mutex
	closed     bool
	asking     bool        // a request for the leader's high watermark is in flight
	reached    base.Offset // the leader's last known high watermark
	outOfRange base.Offset // an offset confirmed to be beyond it, or 0
}

var _ engine.Reader = (*reader)(nil)

// Reader is engine.Partition.Reader for p.
func (x *Fetcher) Reader(p *core.Partition, wake chan<- struct{}, maxBytes int, committed bool) (engine.Reader, error) {
	if p.Topic.Deleted() {
		return nil, engine.WithTopic(p.Topic.Name, engine.ErrTopicDeleted)
	}
	r := &reader{fetcher: x, part: p, wake: wake, maxBytes: maxBytes, committed: committed}
	r.part.Watch(wake)
	x.readers.Store(r, nil)
	return r, nil
}

// Close implements engine.Reader.
func (r *reader) Close() {
	r.part.Unwatch(r.wake)
	r.fetcher.readers.Delete(r)
	r.fetcher.forget(r)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
}

// wakeConsumer signals r.wake without blocking.
func (r *reader) wakeConsumer() { base.Signal(r.wake) }

// HighWatermark implements engine.Reader.
func (r *reader) HighWatermark() base.Offset {
	hw := r.part.HighWatermark()
	if r.bypassing.Load() {
		_, hw = r.part.Learn(0, hw)
	}
	return hw
}

// local returns the local replica, or nil if it is missing or bypassed, or if the reader is at a hole. elsewhere reports that
// another node must be read.
func (r *reader) local() (p *store.Partition, elsewhere bool) {
	p = r.part.Here()
	switch {
	case r.bypassing.Load():
		return nil, true
	case p == nil:
		return nil, !r.part.Coming()
	case r.hole.Load() != nil:
		return nil, true
	}
	return p, false
}

// failed reports whether the node's replicas have stopped permanently. The reader then never makes its caller wait, so that
// Read can return the reason.
func (r *reader) failed() bool { return r.fetcher.core.Failing.Err() != nil }

// Unstable implements engine.Reader. For a remote partition, the node that serves the fetch
// withholds the records.
func (r *reader) Unstable() (first base.Offset, open bool) {
	if p, _ := r.local(); p != nil && !r.failed() {
		return p.Blocked(r.committed)
	}
	return 0, false
}

// LogStart implements engine.Reader.
func (r *reader) LogStart() base.Offset { return r.part.LogStart() }

// AtEnd implements engine.Reader. The local replica may lag behind an offset that another replica
// served; the leader then decides whether the offset exists.
func (r *reader) AtEnd(at base.Offset) bool {
	if r.failed() {
		return false
	}
	if now := r.fetcher.bypasses(r.part); now != r.bypassing.Load() {
		r.bypassing.Store(now)
	}
	r.leaveHole(at)
	p, elsewhere := r.local()
	if elsewhere {
		r.away.Store(true)
		return !r.fetcher.want(r, at)
	}
	if r.away.Load() {
		r.away.Store(false)
		r.fetcher.forget(r)
	}
	if p != nil && p.Importing() {
		return true // the partition wakes its watchers when it is readable again
	}
	hw := base.Offset(0)
	if p != nil {
		hw = p.HighWatermark()
	}
	if at <= hw {
		return at == hw
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if at <= r.reached {
		return true
	}
	if at == r.outOfRange {
		return false
	}
	if !r.asking && !r.closed {
		r.asking = true
		r.fetcher.tasks.Go(func() { r.ask(at) })
	}
	return true
}

// ask checks with the leader whether an offset beyond the local replica exists.
func (r *reader) ask(at base.Offset) {
	_, end, err := r.part.LeaderBounds(context.Background())
	r.mu.Lock()
	r.asking = false
	if err == nil {
		r.reached = max(r.reached, end)
		r.outOfRange = 0
		if at > end {
			r.outOfRange = at
		}
	}
	closed := r.closed
	r.mu.Unlock()
	if !closed && r.fetcher.core.Changing.Err() == nil {
		r.wakeConsumer() // after an error, AtEnd asks again
	}
}

// Read implements engine.Reader. A failed node returns the records that it has, and then its failure.
func (r *reader) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	err := r.read(f, from, maxBytes)
	if err == nil && len(f.Batches) == 0 && r.failed() {
		return r.fetcher.core.ReplicationError()
	}
	return err
}

func (r *reader) read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	r.leaveHole(from)
	p, _ := r.local()
	if p == nil {
		err := r.fetcher.take(r, f, from)
		if err != nil {
			r.hole.Store(nil) // the next attempt starts again with the local replica
		}
		return err
	}
	r.compactedTo.Store(int64(p.CompactedTo()))
	err := p.Read(f, from, maxBytes)
	r.tombstonesFrom.Store(int64(p.TombstonesFrom()))
	if errors.Is(err, storetype.ErrCorrupt) {
		return r.readFailed(f, from, err)
	}
	if errors.Is(err, storetype.ErrShardImporting) || errors.Is(err, storetype.ErrPartitionDropped) && r.part.Here() != p {
		// The replica is being replaced by a Raft snapshot, or has just left this node.
		f.Batches, f.Bytes, f.HighWatermark, f.LastStable = f.Batches[:0], 0, from, from
		return nil
	}
	var oor *storetype.OffsetOutOfRangeError
	if !errors.As(err, &oor) {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if from > oor.HighWatermark && from != r.outOfRange { // a lagging local replica has appeared since AtEnd
		f.Batches, f.Bytes, f.HighWatermark, f.LastStable = f.Batches[:0], 0, from, from
		return nil
	}
	r.outOfRange = 0
	oor.HighWatermark = max(oor.HighWatermark, r.reached)
	return err
}

// NextBatch implements engine.Reader.
func (r *reader) NextBatch(after base.Offset) (base.Offset, error) {
	if p, _ := r.local(); p != nil {
		return p.NextBatch(after)
	}
	return after + 1, nil
}

// TombstonesFrom implements engine.Reader.
func (r *reader) TombstonesFrom() base.Offset { return base.Offset(r.tombstonesFrom.Load()) }

// CompactedTo implements engine.Reader.
func (r *reader) CompactedTo() base.Offset { return base.Offset(r.compactedTo.Load()) }

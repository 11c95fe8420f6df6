package multiraft

import (
	"context"
	"sync"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// durableEnds delays messages that declare entries committed until the sender has saved them. A sole voter commits and
// sends an entry before its fsync. After a crash it would reuse the index, and its learners could never follow it again.
// With several voters, an entry is saved before it commits, so nothing waits.
type durableEnds struct {
	fault *fault

	mu      sync.Mutex
	last    map[raftio.NodeInfo]uint64 // of each log that was written since startup
	changed chan struct{}              // closed by the next save; nil if nothing waits
}

// saved records the entries of updates as durable.
func (d *durableEnds) saved(updates []pb.Update) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range updates {
		if u := &updates[i]; len(u.EntriesToSave) > 0 {
			d.last[raftio.GetNodeInfo(u.ShardID, u.ReplicaID)] = u.EntriesToSave[len(u.EntriesToSave)-1].Index
		}
	}
	if d.changed != nil {
		close(d.changed)
		d.changed = nil
	}
}

// await blocks until messages may be sent.
func (d *durableEnds) await(ctx context.Context, messages []pb.Message) error {
	for i := range messages {
		for next := d.awaited(&messages[i]); next != nil; next = d.awaited(&messages[i]) {
			select {
			case <-next:
			case <-d.fault.failed:
				return ErrClosed
			case <-ctx.Done():
				return ErrClosed
			}
		}
	}
	return nil
}

// awaited returns a channel that the next save closes, or nil if m may be sent. Every new leader saves an entry.
func (d *durableEnds) awaited(m *pb.Message) <-chan struct{} {
	if m.Type != pb.Replicate || len(m.Entries) == 0 || m.Commit <= m.LogIndex {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if m.Commit <= d.last[raftio.GetNodeInfo(m.ShardID, m.From)] {
		return nil
	}
	if d.changed == nil {
		d.changed = make(chan struct{})
	}
	return d.changed
}

package replicas

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// caughtUpEntries is the maximum lag, in entries, of a replica that is promoted to voter or leader.
const caughtUpEntries = 256

// progressRequest asks for a replica's applied index.
type progressRequest struct {
	Shard   base.ShardID   `json:"shard"`
	Replica base.ReplicaID `json:"replica"`
	// Verify, if not 0, is a version of the shard. The replica reads all its data, unless it has done so for that version.
	Verify uint64 `json:"verify,omitempty"`
}

type progressReply struct {
	Applied base.RaftIndex `json:"applied"`
	// Receiving is the index of a Raft snapshot that the replica is receiving or installing.
	Receiving base.RaftIndex `json:"receiving,omitempty"`
	// Leader is the replica's known leader in Term.
	Leader base.ReplicaID `json:"leader,omitempty"`
	Term   uint64         `json:"term,omitempty"`
	// Serves is set if the node accepts client requests.
	Serves bool `json:"serves,omitempty"`
	// Corrupt is set if the replica is known to be corrupt.
	Corrupt bool `json:"corrupt,omitempty"`
	// Unverified is set until the read that Verify asks for has succeeded.
	Unverified bool `json:"unverified,omitempty"`
}

// pollTimeout is the time after which a candidate for a leadership counts as unreachable. A call on a new connection takes
// up to four round trips.
func (mgr *Manager) pollTimeout() time.Duration {
	return 500*time.Millisecond + 4*mgr.core.Pace().RoundTrip
}

// promotion is the pending promotion of an observer.
type promotion struct {
	version uint64 // of the shard
	index   base.RaftIndex
}

// awaited returns the index that the observer must reach: the latest one at the step's first attempt. A lag bound is not
// enough: a few large entries may be the whole shard, and a node with a hung disk stays within it if the shard is idle.
func (p *promotion) awaited(s *raftmeta.Shard, latest base.RaftIndex) base.RaftIndex {
	if p.index == 0 || p.version != s.Version {
		*p = promotion{s.Version, latest}
	}
	return p.index
}

// progressOf asks a replica for its progress. near is set if it is within caughtUpEntries of this node.
func (mgr *Manager) progressOf(ctx context.Context, id base.ShardID, r raftmeta.Replica) (reply progressReply, near bool, err error) {
	own, err := mgr.core.Applied(id)
	if err != nil {
		return reply, false, err
	}
	reply, err = rpc.Ask[progressReply](ctx, mgr.core.Transport, mgr.core.RaftAddr(r.Node), rpc.KindProgress, progressRequest{Shard: id, Replica: r.ID})
	return reply, err == nil && reply.Applied+caughtUpEntries >= own, err
}

// probeTimeout limits the check of a voter before another is dropped. The controller may wait meanwhile.
func (mgr *Manager) probeTimeout() time.Duration {
	return max(mgr.core.Config.SessionTimeout/4, mgr.pollTimeout())
}

// probe asks a node, which may be this one, for the progress of a replica.
func (mgr *Manager) probe(ctx context.Context, node base.NodeID, req progressRequest) (progressReply, error) {
	if node == mgr.core.Self {
		return mgr.serveProgress(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, mgr.probeTimeout())
	defer cancel()
	return rpc.Ask[progressReply](ctx, mgr.core.Transport, mgr.core.RaftAddr(node), rpc.KindProgress, req)
}

// checkMetadata returns an error unless a node responds, and has applied an index. A node whose disk hung or failed before
// the last step of a move has not, even if the moving shard is idle.
func (mgr *Manager) checkMetadata(ctx context.Context, addr string, id base.ReplicaID, index base.RaftIndex) error {
	ctx, cancel := context.WithTimeout(ctx, mgr.probeTimeout())
	defer cancel()
	reply, err := rpc.Ask[progressReply](ctx, mgr.core.Transport, addr, rpc.KindProgress, progressRequest{Shard: raftmeta.MetadataShard, Replica: id})
	if err != nil {
		return err
	}
	return checkApplied(reply.Applied, index)
}

func checkApplied(applied, index base.RaftIndex) error {
	if applied < index {
		return fmt.Errorf("metadata is applied only up to index %d of %d", applied, index)
	}
	return nil
}

// serveProgress returns the progress of a local replica.
func (mgr *Manager) serveProgress(_ context.Context, req progressRequest) (progressReply, error) {
	s := mgr.shards.Get(req.Shard)
	isMetadata := req.Shard == raftmeta.MetadataShard && mgr.joiner.MetaReplica() == req.Replica
	isData := s != nil && s.Replica == req.Replica
	if !isMetadata && !isData {
		return progressReply{}, multiraft.ErrShardStopped
	}
	at, err := mgr.core.Applied(req.Shard)
	reply := progressReply{Applied: at, Serves: mgr.core.IsServing()}
	if s != nil {
		reply.Leader, reply.Term, _ = s.Raft.Leader()
		reply.Corrupt = mgr.core.Store.KnownCorrupt(s.ID)
		reply.Unverified = !reply.Corrupt && !mgr.isVerified(s, req.Verify)
		for _, t := range mgr.core.Transport.Transfers() {
			active := t.State == multiraft.TransferRunning || t.State == multiraft.TransferDone
			if t.Incoming && active && t.Shard == s.ID && t.Replica == s.Replica && t.Index > at {
				reply.Receiving = t.Index
			}
		}
	}
	return reply, err
}

package queues

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/store"
)

// shareHost runs the share partitions that this node leads.
type shareHost struct {
	core    *core.Core
	disks   *health.Disks
	manager *share.Manager

	mu     sync.Mutex
	loaded map[ledPartition]struct{} // the partitions in which manager may have loaded one
	asked  map[subscription]requests // of the members that are not shunned
}

// subscription is a topic of a queue. The workers of one queue may have different topics.
type subscription struct{ group, topic string }

// requests records when members last asked for jobs.
type requests struct {
	node         base.NodeID // that asked last, or 0 for a Kafka client
	last, others time.Time   // by that node, and by any other
}

// ledPartition is a partition under one leadership.
type ledPartition struct {
	p  *core.Partition
	at routing.Leadership
}

func (l ledPartition) outdated() bool { return l.p.Topic.Deleted() || l.p.Leader() != l.at }

// serve serves a request for a partition that this node should lead. An error that another attempt or
// another leader may avoid is retriable.
func (h *shareHost) serve(ctx context.Context, p *core.Partition, req *shareRequest) (reply shareReply, err error) {
	defer func() { err, reply.result.ReadErr = h.translate(p, err), h.translate(p, reply.result.ReadErr) }()
	if req.Op == listGroups {
		return h.listGroups(ctx, p)
	}
	if !h.core.HasVersion(core.QueuesVersion) {
		if err := h.core.CatchUp(ctx); err != nil {
			return reply, err
		}
		if !h.core.HasVersion(core.QueuesVersion) {
			return reply, sharetype.ErrNoState
		}
	}
	records, group := p.Here(), string(req.Group)
	if records == nil {
		return reply, h.core.NotLeader(p.Shard)
	}
	backend := &shareBackend{Share: records.Share(group), host: h, ledPartition: ledPartition{p: p}, group: group, records: records}
	local := h.manager.Local(share.Replica{Group: group, Topic: p.Topic.Name, Partition: p.Number, Records: records, Backend: backend})
	switch req.Op {
	case exchange:
		r := sharetype.Request{Request: req.Request, Acks: req.Acks, Independent: req.Independent, Leave: req.Leave, Notify: req.notify}
		node, _ := coordinator.NodeOfMember(r.Member.ID)
		if r.MaxRecords > 0 && h.withholdsJobs(subscription{group, p.Topic.Name}, node, r.Member.Embedded && !h.core.May(node, eligibility.TakeLocks)) {
			return exchangeWithoutJobs(ctx, local, r)
		}
		reply.result, err = exchangeAt(ctx, local, r)
	case hold:
		reply.Hold, err = local.Hold(ctx, req.Request.Member, req.Owner, req.Acks)
		if err == nil {
			err = backend.checkHold(reply.Hold)
		}
	case alter:
		err = local.Alter(ctx, req.Change)
	case describe:
		reply.Info, err = local.Describe(ctx)
	case list:
		if req.Selection == nil {
			reply.Page, err = local.List(ctx, req.Listing)
		} else {
			reply.Selected = new(queue.Selected)
			*reply.Selected, err = local.Select(ctx, *req.Selection)
		}
	case act:
		reply.Outcome, err = local.Act(ctx, req.Action)
	default:
		err = fmt.Errorf("operation %q on a share partition is not supported by this version", req.Op)
	}
	return reply, err
}

// askedMax is how long a request for jobs shows that a queue has a member that can take them.
const askedMax = time.Minute

// withholdsJobs records a node's request for jobs, and reports whether the node is shunned while another wants the jobs.
func (h *shareHost) withholdsJobs(s subscription, node base.NodeID, shunned bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	others := h.asked[s].others
	if h.asked[s].node != node {
		others = h.asked[s].last
	}
	if shunned {
		return time.Since(others) < askedMax
	}
	h.asked[s] = requests{node, time.Now(), others}
	return false
}

// exchangeWithoutJobs applies a worker's acknowledgements, and makes it ask for jobs again after a pause.
func exchangeWithoutJobs(ctx context.Context, local *share.Local, r sharetype.Request) (reply shareReply, err error) {
	r.MaxRecords, r.Notify = 0, nil
	reply.result, err = exchangeAt(ctx, local, r)
	if err != nil {
		return reply, err
	}
	reply.result.More = true
	return reply, base.Sleep(ctx, base.SystemClock{}, sickDelay)
}

// exchangeAt is Exchange, but recreates a worker's share partition if a quorum loss has erased it. A
// worker registers before its first request, so the coordinator believes that the state exists.
func exchangeAt(ctx context.Context, local *share.Local, r sharetype.Request) (sharetype.Result, error) {
	res, err := local.Exchange(ctx, r)
	if !errors.Is(err, sharetype.ErrNoState) || !r.Member.Embedded {
		return res, err
	}
	// Every deletion fences the lowest epoch.
	if failed := local.Alter(ctx, sharetype.Change{Kind: sharetype.Create, Epoch: 1}); errors.Is(failed, queue.ErrFencedEpoch) {
		return res, err
	} else if failed != nil {
		return res, failed
	}
	return local.Exchange(ctx, r)
}

func (h *shareHost) listGroups(ctx context.Context, p *core.Partition) (reply shareReply, err error) {
	if err := h.core.Barrier(ctx, p.Shard); err != nil {
		return reply, err
	}
	groups, err := h.core.Store.ShareGroups(p.ID())
	if records := p.Here(); records == nil || records.Importing() { // the keys may be missing
		return reply, h.core.NotLeader(p.Shard)
	}
	for _, g := range groups {
		reply.Groups = append(reply.Groups, wireShareGroup{[]byte(g.Name), g.Floor})
	}
	return reply, err
}

// translate makes the errors of this node's replica retriable.
func (h *shareHost) translate(p *core.Partition, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, storetype.ErrCorrupt):
		if s := h.core.Machine.Image().Shard(p.Shard); s != nil && len(s.Replicas) > 1 {
			// The replica will be replaced. Wrapping err would stop the workers.
			return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "is corrupt on its leader: " + err.Error()}
		}
	case errors.Is(err, queue.ErrStale), errors.Is(err, store.ErrUnknownPartition), core.IsReplicaUnavailable(err), multiraft.Retriable(err):
		return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "has a leader that could not serve a queue: " + err.Error()}
	}
	return err
}

// unloadOutdated unloads the share partitions that were loaded under a leadership that has ended.
func (h *shareHost) unloadOutdated() {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.asked, func(_ subscription, r requests) bool { return time.Since(r.last) >= askedMax })
	for l := range h.loaded {
		if l.outdated() || l.p.Here() == nil {
			delete(h.loaded, l)
			h.manager.Unload(l.p.ID(), h.core.NotLeader(l.p.Shard))
		}
	}
}

// shareBackend stores a share partition in its shard. It works only in the term in which it has recovered.
type shareBackend struct {
	store.Share
	ledPartition
	host    *shareHost
	group   string
	records *store.Partition
}

var _ share.Backend = (*shareBackend)(nil)

// Recover implements share.Backend. It fences the steps of earlier leaders, which would otherwise change
// the state without waking the members that wait here. It then aborts the holds of one-phase commits, whose
// leader may have failed before it proposed them. A commit that is still on its way is rejected, and repeated.
func (b *shareBackend) Recover() (membersSurvive bool, err error) {
	b.at = b.p.Leader()
	// Record the leadership before checking it, so that unloadOutdated catches a change in between.
	b.host.mu.Lock()
	b.host.loaded[b.ledPartition] = struct{}{}
	b.host.mu.Unlock()
	return true, b.asLeader(func(ctx context.Context, raft *multiraft.DataShard) error {
		if err := raft.Fence(ctx, b.at.Epoch()); err != nil {
			return err
		}
		return b.abortUnowned(ctx)
	})
}

// abortUnowned aborts the holds that belong to no transaction.
func (b *shareBackend) abortUnowned(ctx context.Context) error {
	holds, err := b.records.UnownedHolds(b.group)
	if err != nil || len(holds) == 0 {
		return err
	}
	pending, err := b.host.core.ProposeCommit(b.at, &storetype.ShardCommit{Abort: true, Holds: holds})
	if err == nil {
		_, err = pending.Wait(ctx)
	}
	return err
}

// Write implements share.Backend. It never calls applied: a transaction commits in another shard, so its
// holds must be durable first.
func (b *shareBackend) Write(w queue.Write, _ func()) error {
	return b.asLeader(func(ctx context.Context, raft *multiraft.DataShard) error {
		if err := b.host.disks.AdmitStep(b.p.Shard, b.Share, w); err != nil {
			return err
		}
		if len(w.Ops) > 0 {
			return raft.WriteShare(ctx, b.p.ID(), b.at.Epoch(), b.group, w)
		}
		if err := raft.ReadIndex(ctx); err != nil {
			return err
		}
		_, err := b.leading() // ReadIndex also succeeds through another leader
		return err
	})
}

// asLeader calls fn with the shard. If the leadership has ended, or a proposal may still be applied, it
// unloads the share partition, so that the next request recovers it again.
func (b *shareBackend) asLeader(fn func(ctx context.Context, raft *multiraft.DataShard) error) error {
	ctx, cancel := context.WithCancel(b.host.core.Host.Context()) // Raft limits the time
	defer cancel()
	defer b.host.core.Leaders.OnLeaderChange(b.at, cancel)()
	raft, err := b.leading()
	if err == nil {
		err = fn(ctx, raft)
	}
	if errors.Is(err, kafkatype.ErrNotLeader) || errors.Is(err, multiraft.ErrNotLeader) || errors.Is(err, multiraft.ErrTimeout) {
		b.host.manager.Unload(b.p.ID(), b.host.core.NotLeader(b.p.Shard))
	}
	return err
}

// leading returns the shard if this node still leads it in the same term, with the same replica.
func (b *shareBackend) leading() (*multiraft.DataShard, error) {
	if sh := b.host.core.Shards.Get(b.p.Shard); sh != nil && b.p.Here() == b.records {
		if leader, term, ok := sh.Raft.Leader(); ok && leader == sh.Replica && term == b.at.Term {
			return sh.Raft, nil
		}
	}
	return nil, b.host.core.NotLeader(b.p.Shard)
}

// checkHold returns an error if a hold that was just written has already been aborted.
func (b *shareBackend) checkHold(id int64) error {
	value, err := b.Get(queue.HoldKey(id))
	if err == nil && value == nil {
		err = fmt.Errorf("%w: the transaction has ended in topic %q partition %d", storetype.ErrInvalidProducerEpoch, b.p.Topic.Name, b.p.Number)
	}
	return err
}

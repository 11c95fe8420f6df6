package queues

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/coordinators"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Router reaches the share partitions. A share partition runs at its partition's leader (shareHost), which
// replicates each step in the partition's shard. Other nodes forward their requests (shareForwarder).
type Router struct {
	core   *core.Core
	groups *coordinators.Groups
	tasks  core.Tasks

	shares    shareHost
	forwarder *shareForwarder
}

// NewRouter returns a Router, and registers the calls that it serves.
func NewRouter(c *core.Core, groups *coordinators.Groups, disks *health.Disks, manager *share.Manager) *Router {
	q := &Router{core: c, groups: groups}
	q.shares = shareHost{core: c, disks: disks, manager: manager, loaded: make(map[ledPartition]struct{}), asked: make(map[subscription]requests)}
	q.forwarder = newShareForwarder(c, &q.shares, &q.tasks)
	groups.OnNodeStart(func() { manager.ServerStarted(c.Pace().Stretch(base.ReclaimTimeout)) })
	c.Handle(rpc.KindShare, rpc.ToMembersOnceServing, q.forwarder.serve)
	c.Handle(rpc.KindReplyPart, rpc.ToMembers, q.forwarder.serveReplyPart)
	c.Handle(rpc.KindNotify, rpc.ToMembers, rpc.JSONHandler(q.forwarder.serveNotify))
	return q
}

var _ engine.Queues = (*Router)(nil)

// Start starts following the leaders of the share partitions, and the nodes of their workers.
func (q *Router) Start() {
	q.tasks.Go(q.followShareLeaders)
	q.tasks.Go(q.followNodes)
}

// Wait waits for the goroutines of q, which end once the core is canceled.
func (q *Router) Wait() { q.tasks.Wait() }

// exchangeTimeout is how long an Exchange looks for a leader. It covers an election, and bounds the
// time that closing a worker waits without a quorum.
const exchangeTimeout = 10 * time.Second

// EnableQueues implements engine.Queues. A replica raises its directory's format with its first step.
func (q *Router) EnableQueues(ctx context.Context) error {
	return q.core.RequireVersion(ctx, core.QueuesVersion)
}

// Share implements engine.Queues.
func (q *Router) Share(p engine.Partition, group string) (sharetype.Leader, error) {
	return q.Leader(core.PartitionOf(p), group), nil
}

// Leader is Share for a partition of the cluster.
func (q *Router) Leader(p *core.Partition, group string) sharetype.Leader {
	return shareLeader{q, p, group}
}

// HoldHere stores a hold without an owner in a partition that this node leads, and returns its ID. After an
// error there is no such hold, or the share partition aborts it when it is loaded again.
func (q *Router) HoldHere(ctx context.Context, p *core.Partition, group string, m queue.Member, acks []queue.Ack) (int64, error) {
	reply, err := shareLeader{q, p, group}.callHere(ctx, shareRequest{Op: hold, Request: queue.Request{Member: m}, Acks: acks, Owner: queue.NoOwner()})
	return reply.Hold, err
}

// Reload has the share partitions of a partition recovered again, which aborts their holds without an owner.
func (q *Router) Reload(p base.PartitionID, shard base.ShardID) {
	q.shares.manager.Unload(p, q.core.NotLeader(shard))
}

// Workers implements engine.Queues.
func (q *Router) Workers(ctx context.Context, group string) (int, error) {
	return q.groups.AskWorkers(ctx, group, nil)
}

// DropJob implements engine.Queues.
func (q *Router) DropJob(ctx context.Context, group string, job queueapi.JobID) error {
	_, err := q.groups.AskWorkers(ctx, group, &job)
	return err
}

// ShareGroups implements engine.Queues.
func (q *Router) ShareGroups(ctx context.Context, p engine.Partition) (groups []storetype.ShareGroup, err error) {
	if !q.core.HasVersion(core.QueuesVersion) {
		return nil, nil
	}
	reply, err := shareLeader{router: q, p: core.PartitionOf(p)}.call(ctx, shareRequest{Op: listGroups})
	for _, g := range reply.Groups {
		groups = append(groups, storetype.ShareGroup{Name: string(g.Name), Floor: g.Floor})
	}
	return groups, err
}

// shareLeader is a share partition at whichever node leads its partition.
//
// Every request may be served twice. A repeated acknowledgement names its lock, and so fails. The
// records of a lost response stay acquired until the next response reports them, or their lock expires.
type shareLeader struct {
	router *Router
	p      *core.Partition
	group  string
}

var _ sharetype.Leader = shareLeader{}

// acksAtOnce limits the independent acknowledgements in one request, so that it fits in a frame.
const acksAtOnce = 4096

// sickDelay is the head start of the workers on healthy nodes. A sick node thus gets only the jobs that they have
// no capacity for, and a queue without other workers continues. It is real time.
const sickDelay = 250 * time.Millisecond

// Exchange implements sharetype.Leader.
func (l shareLeader) Exchange(ctx context.Context, r sharetype.Request) (sharetype.Result, error) {
	if r.Independent && len(r.Acks) > acksAtOnce {
		return l.exchangeInHalves(ctx, r)
	}
	acquiresForWorker := r.MaxRecords > 0 && !r.Direct // not for a Kafka client, which may run on a healthy machine
	if failed := l.router.core.ReplicationError(); failed != nil && acquiresForWorker {
		return l.exchangeAfterFailure(ctx, r, failed)
	}
	ctx, cancel := l.router.core.RequestContext(ctx, core.Request{Timeout: exchangeTimeout})
	defer cancel()
	if c := l.router.core; acquiresForWorker && !c.May(c.Self, eligibility.TakeWork) {
		if err := base.Sleep(ctx, base.SystemClock{}, sickDelay); err != nil {
			return sharetype.Result{}, err
		}
	}
	req, serve := shareRequest{Op: exchange, Request: r.Request, Acks: r.Acks, Independent: r.Independent, Leave: r.Leave, notify: r.Notify}, l.call
	if r.Direct {
		serve = l.callHere
	}
	reply, err := serve(ctx, req)
	return reply.result, err
}

// exchangeAfterFailure acquires nothing, because a failed node stops following the cluster. It still reaches remote
// leaders, so it sends a worker's acknowledgements before it returns the error that stops the worker.
func (l shareLeader) exchangeAfterFailure(ctx context.Context, r sharetype.Request, failed error) (sharetype.Result, error) {
	if len(r.Acks) == 0 {
		return sharetype.Result{}, failed
	}
	r.MaxRecords, r.Notify = 0, nil
	res, err := l.Exchange(ctx, r)
	res.More = true
	return res, err
}

func (l shareLeader) exchangeInHalves(ctx context.Context, r sharetype.Request) (sharetype.Result, error) {
	half, errs := len(r.Acks)/2, make([]error, len(r.Acks))
	first, err := l.Exchange(ctx, sharetype.Request{Request: queue.Request{Member: r.Member, Presence: r.Presence}, Acks: r.Acks[:half], Independent: true})
	if err != nil {
		return first, err
	}
	r.Acks = r.Acks[half:]
	res, err := l.Exchange(ctx, r)
	if err != nil {
		return res, err
	}
	copied := copy(errs, first.AckErrs) + copy(errs[half:], res.AckErrs)
	if copied > 0 { // AckErrs stays nil if every acknowledgement has succeeded
		res.AckErrs = errs
	}
	return res, nil
}

// Hold implements sharetype.Leader. The partition must be part of the owner's transaction. If that has
// ended, Hold returns storetype.ErrInvalidProducerEpoch.
func (l shareLeader) Hold(ctx context.Context, m queue.Member, owner queue.Owner, acks []queue.Ack) (int64, error) {
	reply, err := l.call(ctx, shareRequest{Op: hold, Request: queue.Request{Member: m}, Acks: acks, Owner: owner})
	return reply.Hold, err
}

// Alter implements sharetype.Leader.
func (l shareLeader) Alter(ctx context.Context, c sharetype.Change) error {
	_, err := l.call(ctx, shareRequest{Op: alter, Change: c})
	return err
}

// Describe implements sharetype.Leader.
func (l shareLeader) Describe(ctx context.Context) (sharetype.Info, error) {
	reply, err := l.call(ctx, shareRequest{Op: describe})
	return reply.Info, err
}

// List implements sharetype.Leader.
func (l shareLeader) List(ctx context.Context, listing queue.Listing) (sharetype.Page, error) {
	reply, err := l.call(ctx, shareRequest{Op: list, Listing: listing})
	return reply.Page, err
}

// Act implements sharetype.Leader.
func (l shareLeader) Act(ctx context.Context, a queue.Action) (queue.Outcome, error) {
	if err := l.router.core.RequireVersion(ctx, core.JobControlVersion); err != nil {
		return queue.Outcome{}, err
	}
	reply, err := l.call(ctx, shareRequest{Op: act, Action: a})
	return reply.Outcome, err
}

// Select implements sharetype.Leader.
func (l shareLeader) Select(ctx context.Context, s queue.Selection) (queue.Selected, error) {
	if err := l.router.core.RequireVersion(ctx, core.JobControlVersion); err != nil {
		return queue.Selected{}, err
	}
	reply, err := l.call(ctx, shareRequest{Op: list, Selection: &s})
	if err == nil && reply.Selected == nil {
		err = errShareReply
	}
	if err != nil {
		return queue.Selected{}, err
	}
	return *reply.Selected, nil
}

// callHere is call with one attempt, on this node. A Kafka client follows the leader itself, and could
// not acknowledge here what it had acquired elsewhere.
func (l shareLeader) callHere(ctx context.Context, req shareRequest) (shareReply, error) {
	if l.p.Leader().Node != l.router.core.Self {
		return shareReply{}, l.router.core.NotLeader(l.p.Shard)
	}
	req.Group = []byte(l.group)
	return l.router.shares.serve(ctx, l.p, &req)
}

// call has the leader serve a request.
func (l shareLeader) call(ctx context.Context, req shareRequest) (reply shareReply, err error) {
	p := l.p
	req.Topic, req.Partition, req.Group = p.Topic.ID, p.Number, []byte(l.group)
	// The workers of a failed node return their jobs in an exchange, perhaps to the successor of this very node.
	// Close still ends the exchange, through the context that Exchange has derived.
	var r core.Request
	if req.Op == exchange {
		r.Until = core.Finished
	}
	err = p.ReachLeader(ctx, r, func(ctx context.Context, at routing.Leadership) (err error) {
		if at.Node == l.router.core.Self {
			reply, err = l.router.shares.serve(ctx, p, &req)
		} else {
			reply, err = l.router.forwarder.send(ctx, at.Node, p, req)
		}
		return err
	})
	if err != nil {
		return shareReply{}, err
	}
	return reply, nil
}

// sharePollInterval is how often the workers that wait for another node ask it again, in case a
// notification was lost.
const sharePollInterval = 30 * time.Second

// followShareLeaders unloads the share partitions that this node no longer leads, and wakes the workers
// that wait for a former leader, until the node closes.
func (q *Router) followShareLeaders() {
	timer := q.core.Clock.NewTimer(sharePollInterval)
	defer timer.Stop()
	failing, all := q.core.Failing.Done(), func(ledPartition) bool { return true }
	for {
		changed := q.core.RolesChanged()
		q.shares.unloadOutdated()
		q.forwarder.wake(func(l ledPartition) bool { return l.outdated() })
		select {
		case <-changed:
		case <-timer.C():
			timer.Reset(sharePollInterval)
			q.forwarder.wake(all)
		case <-failing:
			failing = nil
			q.forwarder.wake(all)
		case <-q.core.Ctx.Done():
			return
		}
	}
}

package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/raftmeta"
)

// A share partition runs at its partition's leader (shareHost), which replicates each round in the
// partition's shard. Other nodes forward their requests (shareForwarder).

// queuesVersion is the first metadata version with share groups.
const queuesVersion = raftmeta.MetadataV6

// exchangeTimeout is how long an Exchange looks for a leader. It covers an election, and bounds the
// time that closing a worker waits without a quorum.
const exchangeTimeout = 10 * time.Second

// usesQueues reports whether share groups may exist. Nodes without them can then no longer join.
func (c *Node) usesQueues() bool {
	return c.machine.Image().Settings().MetadataVersion >= queuesVersion
}

// CheckQueues implements engine.Queues.
func (c *Node) CheckQueues() error {
	if c.usesQueues() {
		return nil
	}
	for b := range c.machine.Image().Brokers() {
		if b.MaxVersion < queuesVersion {
			return fmt.Errorf("%w yet: node %d runs %s; upgrade all nodes", engine.ErrNoQueues, b.ID, b.Software)
		}
	}
	return nil
}

// EnableQueues implements engine.Queues. A replica raises its directory's format with its first round.
func (c *Node) EnableQueues(ctx context.Context) error {
	err := c.raiseVersion(ctx, queuesVersion)
	if old, ok := errors.AsType[*kafka.Error](err); ok && old.Code == kafka.UnsupportedVersion {
		return fmt.Errorf("%w yet: %s", engine.ErrNoQueues, old.Text)
	}
	return err
}

// Share implements engine.Queues.
func (c *Node) Share(p engine.Partition, group string) (share.Leader, error) {
	return shareLeader{p.(*Partition), group}, c.CheckQueues()
}

// ShareGroups implements engine.Queues.
func (c *Node) ShareGroups(ctx context.Context, p engine.Partition) (groups []store.ShareGroup, err error) {
	if !c.usesQueues() {
		return nil, nil
	}
	reply, err := shareLeader{p: p.(*Partition)}.call(ctx, shareRequest{Op: listGroups})
	for _, g := range reply.Groups {
		groups = append(groups, store.ShareGroup{Name: string(g.Name), Floor: g.Floor})
	}
	return groups, err
}

// shareLeader is a share partition at whichever node leads its partition.
//
// Every request may be served twice. A repeated acknowledgement names its lock, and so fails. The
// records of a lost response stay acquired until their lock expires.
type shareLeader struct {
	p     *Partition
	group string
}

var _ share.Leader = shareLeader{}

// acksAtOnce limits the independent acknowledgements in one request, so that it fits in a frame.
const acksAtOnce = 4096

// Exchange implements share.Leader.
func (l shareLeader) Exchange(ctx context.Context, r share.Request) (share.Result, error) {
	if r.Independent && len(r.Acks) > acksAtOnce {
		return l.exchangeInHalves(ctx, r)
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	req, serve := shareRequest{Op: exchange, Request: r.Request, Acks: r.Acks, Independent: r.Independent, Leave: r.Leave, notify: r.Notify}, l.call
	if r.Direct {
		serve = l.callHere
	}
	reply, err := serve(ctx, req)
	return reply.result, err
}

func (l shareLeader) exchangeInHalves(ctx context.Context, r share.Request) (share.Result, error) {
	half, errs := len(r.Acks)/2, make([]error, len(r.Acks))
	first, err := l.Exchange(ctx, share.Request{Request: queue.Request{Member: r.Member}, Acks: r.Acks[:half], Independent: true})
	if err != nil {
		return first, err
	}
	r.Acks = r.Acks[half:]
	res, err := l.Exchange(ctx, r)
	if err == nil && copy(errs, first.AckErrs)+copy(errs[half:], res.AckErrs) > 0 {
		res.AckErrs = errs
	}
	return res, err
}

// Hold implements share.Leader. The partition must be part of the owner's transaction. If that has
// ended, Hold returns store.ErrInvalidProducerEpoch.
func (l shareLeader) Hold(ctx context.Context, m queue.Member, owner queue.Owner, acks []queue.Ack) (int64, error) {
	reply, err := l.call(ctx, shareRequest{Op: hold, Request: queue.Request{Member: m}, Acks: acks, Owner: owner})
	return reply.Hold, err
}

// Alter implements share.Leader.
func (l shareLeader) Alter(ctx context.Context, c share.Change) error {
	_, err := l.call(ctx, shareRequest{Op: alter, Change: c})
	return err
}

// Describe implements share.Leader.
func (l shareLeader) Describe(ctx context.Context) (share.Info, error) {
	reply, err := l.call(ctx, shareRequest{Op: describe})
	return reply.Info, err
}

// callHere is call with one attempt, on this node. A Kafka client follows the leader itself, and could
// not acknowledge here what it had acquired elsewhere.
func (l shareLeader) callHere(ctx context.Context, req shareRequest) (shareReply, error) {
	c := l.p.c
	if c.leaderOf(l.p).Node != c.self {
		return shareReply{}, c.notLeader(l.p.shard)
	}
	req.Group = []byte(l.group)
	return c.shares.serve(ctx, l.p, &req)
}

// call has the leader serve a request.
func (l shareLeader) call(ctx context.Context, req shareRequest) (reply shareReply, err error) {
	c, p := l.p.c, l.p
	req.Topic, req.Partition, req.Group = p.topic.id, p.number, []byte(l.group)
	err = c.reachLeaderOf(ctx, p, func(ctx context.Context) (err error) {
		reply, err = c.shares.serve(ctx, p, &req)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		reply, err = c.forwarder.send(ctx, node, p, req)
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
func (c *Node) followShareLeaders() {
	timer := c.clock.NewTimer(sharePollInterval)
	defer timer.Stop()
	for {
		changed, arrived := c.leaders.Next(), c.arrived.Next()
		c.shares.unloadOutdated()
		c.forwarder.wake(func(l ledPartition) bool { return l.outdated() })
		select {
		case <-changed:
		case <-arrived:
		case <-timer.C():
			timer.Reset(sharePollInterval)
			c.forwarder.wake(func(ledPartition) bool { return true })
		case <-c.ctx.Done():
			return
		}
	}
}

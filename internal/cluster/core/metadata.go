package core

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// MetadataTimeout bounds a metadata change, even if its context has no deadline.
const MetadataTimeout = time.Minute

// rejectionWait bounds the wait for the image that explains a rejected change.
const rejectionWait = 2 * time.Second

// ChangeMetadata proposes the command that decide plans on an image, and returns the result and an
// image that includes it. decide is called again if the command turns out stale, or if decide
// failed on an outdated image. A nil command means no change. The error is decide's, a
// *raftmeta.Error for a rejection, ctx's, or engine.ErrClosed.
func (c *Core) ChangeMetadata(ctx context.Context, decide func(img *raftmeta.Image) (raftmeta.Command, error)) (raftmeta.Result, *raftmeta.Image, error) {
	return c.changeMetadata(ctx, decide, c.propagate)
}

// CommitMetadata is ChangeMetadata, but does not wait for the other nodes to apply the change.
func (c *Core) CommitMetadata(ctx context.Context, decide func(img *raftmeta.Image) (raftmeta.Command, error)) (raftmeta.Result, *raftmeta.Image, error) {
	return c.changeMetadata(ctx, decide, func(context.Context, *raftmeta.Image) {})
}

// ForPlanning adds to an image the inputs of plans that are not metadata.
func (c *Core) ForPlanning(img *raftmeta.Image) *raftmeta.Image { return c.hooks.ForPlanning(img) }

func (c *Core) changeMetadata(ctx context.Context, decide func(img *raftmeta.Image) (raftmeta.Command, error), committed func(context.Context, *raftmeta.Image)) (raftmeta.Result, *raftmeta.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, MetadataTimeout)
	defer cancel()
	defer context.AfterFunc(c.Changing, cancel)()
	defer context.AfterFunc(c.Failing, cancel)() // a failed node would never see the change
	for newest := false; ; {
		img := c.Machine.Image()
		cmd, err := decide(c.ForPlanning(img))
		if err != nil && !newest {
			// Another node may just have created the topic that decide misses. Only a current image justifies the error.
			newest = true
			c.RefreshMetadata(ctx)
			if c.Machine.Image() != img {
				continue
			}
		}
		if cmd == nil || err != nil {
			return raftmeta.Result{}, img, err
		}
		res, repeated, err := c.Propose(ctx, cmd)
		if err != nil {
			return res, nil, c.OrClosed(err)
		}
		rejected := res.Err()
		if rejected == nil || errors.Is(rejected, raftmeta.Stale) {
			img, err = c.Machine.Wait(ctx, res.Index)
			if err != nil {
				return res, nil, c.OrClosed(err)
			}
		} else {
			// Wait briefly for the image that caused the rejection. A removed node never receives
			// it.
			short, cancel := context.WithTimeout(ctx, rejectionWait)
			now, err := c.Machine.Wait(short, res.Index)
			if err == nil {
				img = now
			}
			cancel()
		}
		// The first attempt to create a topic lost its response, and the second is rejected because the topic exists.
		appliedEarlier := rejected != nil && repeated && raftmeta.Shows(img, cmd)
		switch {
		case rejected == nil, appliedEarlier:
			committed(ctx, img)
			return res, img, nil
		case !errors.Is(rejected, raftmeta.Stale):
			return res, img, rejected
		}
	}
}

// refreshTimeout bounds RefreshMetadata. Without a controller, there is no newer metadata to wait
// for.
const refreshTimeout = time.Second

// RefreshMetadata waits until this node has the current metadata, if there is a controller.
func (c *Core) RefreshMetadata(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.Pace().Stretch(refreshTimeout))
	defer cancel()
	if err := c.MetaShard().ReadIndex(ctx); err != nil {
		c.Logger.Debug("metadata refresh failed; metadata may be stale", "err", err)
	}
}

// OrClosed replaces err with engine.ErrClosed if the Log is closing, or with an error matching
// storetype.ErrFailed if the node has failed.
func (c *Core) OrClosed(err error) error {
	switch {
	case c.Changing.Err() != nil:
		return engine.ErrClosed
	case c.Failing.Err() != nil:
		return fmt.Errorf("leat: node %d: %w", c.Self, mapStoreError(c.Raft.Err()))
	}
	return err
}

// propagateTimeout bounds how long a metadata change waits for a node to apply it. A sick node would use up the
// whole time at every change.
func (c *Core) propagateTimeout(node base.NodeID) time.Duration {
	if !c.May(node, eligibility.ServeReads) {
		return 100 * time.Millisecond
	}
	return time.Second
}

// AwaitRequest asks a node to respond once it has applied the metadata up to Index.
type AwaitRequest struct {
	Index base.RaftIndex `json:"index"`
	// Topic, if set, makes the node also wait until it knows the topic's leaders and has created
	// its replicas of the topic.
	Topic *engine.TopicID `json:"topic,omitempty"`
	// Leaders are the topic's leaders as known to the sender.
	Leaders []routing.Leadership `json:"leaders,omitempty"`
	// Led are the sender's leaderships of the shards that the receiver replicates.
	Led []routing.Leadership `json:"led,omitempty"`
}

type AwaitReply struct{}

// propagate waits until the live nodes that respond have applied img, so that a client sees its own
// change on whichever node it asks next.
func (c *Core) propagate(ctx context.Context, img *raftmeta.Image) {
	c.propagateTo(ctx, img, AwaitRequest{Index: img.Index()}, c.propagateTimeout)
}

// PropagateTopic is propagate for a new topic or new partitions. It also waits until the nodes know
// the leaders and the leaders accept requests.
func (c *Core) PropagateTopic(ctx context.Context, t *Topic) {
	c.awaitReady(ctx, t)
	img := c.Machine.Image()
	req := AwaitRequest{Index: img.Index(), Topic: &t.ID}
	leads := make(map[base.NodeID]bool)
	for _, shard := range t.Shards() {
		if at := c.Leading(shard); at.Node != 0 {
			req.Leaders = append(req.Leaders, at)
			leads[at.Node] = true
		}
	}
	c.propagateTo(ctx, img, req, func(node base.NodeID) time.Duration {
		if leads[node] {
			return ReadyTimeout // the topic is unusable until its leaders are ready
		}
		return c.propagateTimeout(node)
	})
}

// propagateTo sends an AwaitRequest to each live node, with a per-node timeout.
func (c *Core) propagateTo(ctx context.Context, img *raftmeta.Image, req AwaitRequest, bound func(base.NodeID) time.Duration) {
	if c.Epoch() == 0 {
		return // this node is still joining
	}
	var wg sync.WaitGroup
	for b := range img.Brokers() {
		if b.ID == c.Self || !b.Live() {
			continue
		}
		wg.Go(func() {
			release, err := c.awaits.Acquire(ctx, b.ID)
			if err != nil {
				return // the caller no longer waits
			}
			defer release()
			ctx, cancel := context.WithTimeout(ctx, bound(b.ID))
			defer cancel()
			if _, err := rpc.Call[AwaitReply](ctx, c.Transport, b.RaftAddr, rpc.KindAwait, req); err != nil {
				c.Logger.Debug("peer did not confirm a metadata change", "peer", b.ID, "index", img.Index(), "err", err)
			}
		})
	}
	wg.Wait()
}

// Await waits until this node has applied the metadata up to req.Index.
func (c *Core) Await(ctx context.Context, req AwaitRequest) (AwaitReply, error) {
	img, err := c.Machine.Wait(ctx, req.Index)
	if err == nil && c.Epoch() > 0 {
		c.AdoptTopics(img)
	}
	for _, l := range req.Leaders {
		c.Leaders.Learn(l)
	}
	for _, l := range req.Led {
		c.Hear(l)
	}
	if err == nil && req.Topic != nil {
		if t := c.TopicByID(*req.Topic); t != nil {
			c.awaitReady(ctx, t)
		}
	}
	return AwaitReply{}, err
}

// Propose sends a command to the controller and returns its result. repeated reports that an
// earlier attempt, whose response was lost, may already have applied it. The command may also be
// applied despite an error.
func (c *Core) Propose(ctx context.Context, cmd raftmeta.Command) (res raftmeta.Result, repeated bool, err error) {
	body := raftmeta.EncodeCommand(cmd)
	err = c.AskController(ctx, func(addr string) error {
		if addr == "" {
			res, err = c.proposeHere(ctx, body)
			err = c.ToRemoteError(err)
		} else {
			res, err = c.proposeAt(ctx, addr, body)
		}
		repeated = repeated || mayBeDone(err)
		return err
	})
	return res, repeated, err
}

// mayBeDone reports whether a call may have taken effect despite err.
func mayBeDone(err error) bool {
	var remote *multiraft.RemoteError
	return errors.Is(err, multiraft.ErrTimeout) || errors.As(err, &remote) && remote.Code == rpc.CodeRetry
}

// proposeAt sends a command to the presumed controller at addr. As in ReachLeader, the attempt ends when another node
// becomes the controller.
func (c *Core) proposeAt(ctx context.Context, addr string, body []byte) (raftmeta.Result, error) {
	at, timeout := c.Leaders.Get(raftmeta.MetadataShard), rpc.Timeout
	switch {
	case at.Node == 0:
		// During an election, AskController tries the seeds. This one may be the isolated former controller.
		for _, seed := range c.hooks.Seeds() {
			if seed.RaftAddr == addr {
				at.Node = seed.Node
			}
		}
	case c.RaftAddr(at.Node) == addr:
		timeout = c.Pace().Stretch(timeout)
	default:
		at.Node = 0 // the call was redirected, so the leader table is outdated and must not end it
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if at.Node != 0 {
		defer c.Leaders.OnLeaderChange(at, cancel)()
	}
	reply, err := c.Transport.Call(ctx, addr, rpc.KindPropose, body)
	if err != nil {
		return raftmeta.Result{}, err
	}
	return raftmeta.DecodeResult(reply)
}

// ToRemoteError is ToCallError for a call to the local node.
func (c *Core) ToRemoteError(err error) error {
	if errors.Is(err, multiraft.ErrClosed) || errors.Is(err, storetype.ErrFailed) {
		return err // not retriable
	}
	var e *multiraft.CallError
	if errors.As(c.ToCallError(err), &e) {
		return &multiraft.RemoteError{Addr: c.Config.RaftAddr, Code: e.Code, Message: e.Message}
	}
	return err
}

// proposeHere proposes a command locally, on the controller.
func (c *Core) proposeHere(ctx context.Context, body []byte) (raftmeta.Result, error) {
	if c.MetaShard() == nil {
		return raftmeta.Result{}, &multiraft.NotLeaderError{Shard: raftmeta.MetadataShard}
	}
	response, err := c.MetaShard().Propose(ctx, body)
	if err != nil {
		return raftmeta.Result{}, err
	}
	return raftmeta.DecodeResult(response)
}

// BrokerEpoch identifies this incarnation of the node in metadata commands.
func (c *Core) BrokerEpoch() raftmeta.BrokerEpoch {
	return raftmeta.BrokerEpoch{Node: c.Self, Epoch: base.RaftIndex(c.Epoch())}
}

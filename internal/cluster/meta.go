package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// metadataTimeout bounds a metadata change, even if its context has no deadline.
const metadataTimeout = time.Minute

// rejectionWait bounds the wait for the image that explains a rejected change.
const rejectionWait = 2 * time.Second

// changeMetadata proposes the command that decide plans on an image, and returns the result and an
// image that includes it. decide is called again if the command turns out stale, or if decide
// failed on an outdated image. A nil command means no change. The error is decide's, a
// *raftmeta.Error for a rejection, ctx's, or engine.ErrClosed.
func (c *Node) changeMetadata(ctx context.Context, decide func(img *raftmeta.Image) (raftmeta.Command, error)) (raftmeta.Result, *raftmeta.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	defer context.AfterFunc(c.changing, cancel)()
	defer context.AfterFunc(c.failing, cancel)() // a failed node would never see the change
	for newest := false; ; {
		img := c.machine.Image()
		cmd, err := decide(c.forPlanning(img))
		if err != nil && !newest {
			newest = true
			if c.refreshMetadata(ctx); c.machine.Image() != img {
				continue
			}
		}
		if cmd == nil || err != nil {
			return raftmeta.Result{}, img, err
		}
		res, repeated, err := c.propose(ctx, cmd)
		if err != nil {
			return res, nil, c.orClosed(err)
		}
		rejected := res.Err()
		if rejected == nil || errors.Is(rejected, raftmeta.Stale) {
			if img, err = c.machine.Wait(ctx, res.Index); err != nil {
				return res, nil, c.orClosed(err)
			}
		} else {
			// Wait briefly for the image that caused the rejection. A removed node never receives
			// it.
			short, cancel := context.WithTimeout(ctx, rejectionWait)
			if now, err := c.machine.Wait(short, res.Index); err == nil {
				img = now
			}
			cancel()
		}
		switch {
		case rejected == nil, repeated && raftmeta.Shows(img, cmd):
			c.propagate(ctx, img)
			return res, img, nil
		case !errors.Is(rejected, raftmeta.Stale):
			return res, img, rejected
		}
	}
}

// refreshTimeout bounds refreshMetadata. Without a controller, there is no newer metadata to wait
// for.
const refreshTimeout = time.Second

// refreshMetadata waits until this node has the current metadata, if there is a controller.
func (c *Node) refreshMetadata(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if err := c.metaShard().ReadIndex(ctx); err != nil {
		c.logger.Debug("metadata refresh failed; metadata may be stale", "err", err)
	}
}

// orClosed replaces err with engine.ErrClosed if the Log is closing, or with an error matching
// store.ErrFailed if the node has failed.
func (c *Node) orClosed(err error) error {
	switch {
	case c.changing.Err() != nil:
		return engine.ErrClosed
	case c.failing.Err() != nil:
		return fmt.Errorf("leat: node %d: %w", c.self, mapStoreError(c.node.Err()))
	}
	return err
}

// propagateTimeout bounds how long a metadata change waits for slow nodes to apply it.
const propagateTimeout = time.Second

// awaitRequest asks a node to respond once it has applied the metadata up to Index.
type awaitRequest struct {
	Index base.RaftIndex `json:"index"`
	// Topic, if set, makes the node also wait until it knows the topic's leaders and has created
	// its replicas of the topic.
	Topic *engine.TopicID `json:"topic,omitempty"`
	// Leaders are the topic's leaders as known to the sender.
	Leaders []routing.Leadership `json:"leaders,omitempty"`
}

type awaitReply struct{}

// propagate waits until the live nodes that respond have applied img, so that a client sees its own
// change on whichever node it asks next.
func (c *Node) propagate(ctx context.Context, img *raftmeta.Image) {
	c.propagateTo(ctx, img, awaitRequest{Index: img.Index()}, func(base.NodeID) time.Duration { return propagateTimeout })
}

// propagateTopic is propagate for a new topic or new partitions. It also waits until the nodes know
// the leaders and the leaders accept requests.
func (c *Node) propagateTopic(ctx context.Context, t *Topic) {
	c.awaitReady(ctx, t)
	img := c.machine.Image()
	req := awaitRequest{Index: img.Index(), Topic: &t.id}
	leads := make(map[base.NodeID]bool)
	for _, shard := range t.shards() {
		if at := c.leading(shard); at.Node != 0 {
			req.Leaders = append(req.Leaders, at)
			leads[at.Node] = true
		}
	}
	c.propagateTo(ctx, img, req, func(node base.NodeID) time.Duration {
		if leads[node] {
			return readyTimeout // the topic is unusable until its leaders are ready
		}
		return propagateTimeout
	})
}

// propagateTo sends an awaitRequest to each live node, with a per-node timeout.
func (c *Node) propagateTo(ctx context.Context, img *raftmeta.Image, req awaitRequest, bound func(base.NodeID) time.Duration) {
	if c.epoch.Load() == 0 {
		return // this node is still joining
	}
	var wg sync.WaitGroup
	for b := range img.Brokers() {
		if b.ID == c.self || !b.Live() {
			continue
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, bound(b.ID))
			defer cancel()
			if _, err := callJSON[awaitReply](ctx, c.transport, b.RaftAddr, callAwait, req); err != nil {
				c.logger.Debug("peer did not confirm a metadata change", "peer", b.ID, "index", img.Index(), "err", err)
			}
		})
	}
	wg.Wait()
}

// serveAwait waits until this node has applied the metadata up to req.Index.
func (c *Node) serveAwait(ctx context.Context, req awaitRequest) (awaitReply, error) {
	img, err := c.machine.Wait(ctx, req.Index)
	if err == nil && c.epoch.Load() > 0 {
		c.adoptTopics(img)
	}
	for _, l := range req.Leaders {
		c.leaders.Learn(l)
	}
	if err == nil && req.Topic != nil {
		if t := c.topicByID(*req.Topic); t != nil {
			c.awaitReady(ctx, t)
		}
	}
	return awaitReply{}, err
}

// propose sends a command to the controller and returns its result. repeated reports that an
// earlier attempt, whose response was lost, may already have applied it. The command may also be
// applied despite an error.
func (c *Node) propose(ctx context.Context, cmd raftmeta.Command) (res raftmeta.Result, repeated bool, err error) {
	body := raftmeta.EncodeCommand(cmd)
	err = c.askLeader(ctx, func(addr string) error {
		if addr == "" {
			res, err = c.proposeHere(ctx, body)
			err = c.toRemoteError(err)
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
	var remote *replication.RemoteError
	return errors.Is(err, replication.ErrTimeout) || errors.As(err, &remote) && remote.Code == callRetry
}

// proposeAt sends a command to the presumed controller at addr.
func (c *Node) proposeAt(ctx context.Context, addr string, body []byte) (raftmeta.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply, err := c.transport.Call(ctx, addr, callPropose, body)
	if err != nil {
		return raftmeta.Result{}, err
	}
	return raftmeta.DecodeResult(reply)
}

// toRemoteError is toCallError for a call to the local node.
func (c *Node) toRemoteError(err error) error {
	if errors.Is(err, replication.ErrClosed) || errors.Is(err, store.ErrFailed) {
		return err // not retriable
	}
	var e *replication.CallError
	if errors.As(c.toCallError(err), &e) {
		return &replication.RemoteError{Addr: c.cfg.RaftAddr, Code: e.Code, Message: e.Message}
	}
	return err
}

// proposeHere proposes a command locally, on the controller.
func (c *Node) proposeHere(ctx context.Context, body []byte) (raftmeta.Result, error) {
	if c.metaShard() == nil {
		return raftmeta.Result{}, &replication.NotLeaderError{Shard: raftmeta.MetadataShard}
	}
	response, err := c.metaShard().Propose(ctx, body)
	if err != nil {
		return raftmeta.Result{}, err
	}
	return raftmeta.DecodeResult(response)
}

// registration returns this node's RegisterBroker command.
func (c *Node) registration(clusterID string) raftmeta.RegisterBroker {
	r := raftmeta.RegisterBroker{
		Node:        c.self,
		ClusterID:   clusterID,
		Incarnation: c.incarnation,
		RaftAddr:    c.name(),
		ClientAddr:  c.cfg.ClientAddr,
		Rack:        c.cfg.Rack,
		Software:    softwareVersion,
		MinVersion:  raftmeta.MetadataVersionMin,
		MaxVersion:  raftmeta.MetadataVersionMax,
	}
	copy(r.Directory[:], c.identity.Directory)
	return r
}

// softwareVersion is reported in registrations, for information only.
const softwareVersion = "leat/0"

// register registers this incarnation of the node. The node stays fenced until its first heartbeat.
// It calls startController if it has to wait for another node to be fenced, since this node may lead
// the metadata shard.
func (c *Node) register(ctx context.Context, startController func()) error {
	var res raftmeta.Result
	pause := base.NewBackoff(c.clock, 100*time.Millisecond, time.Second)
	for {
		var err error
		r := c.registration(c.identity.ClusterID)
		if res, _, err = c.changeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) { return &r, nil }); err == nil {
			break
		}
		retry := errors.Is(err, raftmeta.NodeIDInUse) // the previous incarnation holds the id until its session expires
		if errors.Is(err, raftmeta.AddressInUse) {
			var failed error
			if retry, failed = c.takeClientAddr(ctx); retry {
				startController()
			}
			err = errors.Join(err, failed)
		}
		if !retry {
			return fmt.Errorf("leat: node %d cannot register with its cluster: %w", c.self, err)
		}
		if perr := pause.Wait(ctx, nil); perr != nil {
			return fmt.Errorf("leat: node %d cannot register with its cluster: %w", c.self, errors.Join(err, perr))
		}
	}
	c.epoch.Store(uint64(res.Epoch))
	close(c.registered)
	return nil
}

// brokerEpoch identifies this incarnation of the node in metadata commands.
func (c *Node) brokerEpoch() raftmeta.BrokerEpoch {
	return raftmeta.BrokerEpoch{Node: c.self, Epoch: base.RaftIndex(c.epoch.Load())}
}

// heartbeatRequest is a node's heartbeat, with the shards that it leads.
type heartbeatRequest struct {
	Node  base.NodeID          `json:"node"`
	Epoch base.RaftIndex       `json:"epoch"`
	Led   []routing.Leadership `json:"led,omitempty"`
	// Stopping is set if the node is about to close.
	Stopping bool `json:"stopping,omitempty"`
	// Applied is ignored by earlier versions.
	Applied appliedIndexes `json:"applied"`
	// Report is ignored by earlier versions.
	Report routing.Report `json:"report,omitzero"`
}

// heartbeatReply lists all leaders known to the controller, the replicas that are out of sync, and
// the nodes' reports.
type heartbeatReply struct {
	Leaders []routing.Leadership `json:"leaders,omitempty"`
	Lagging laggingReplicas      `json:"lagging,omitempty"`
	Reports routing.Reports      `json:"reports,omitempty"`
}

// heartbeats sends heartbeats until the node closes or fails: at every interval, and immediately
// when this node becomes a shard leader, so that the controller learns of it.
func (c *Node) heartbeats() {
	base.Signal(c.beatNow)
	timer := c.clock.NewTimer(c.cfg.HeartbeatInterval)
	defer timer.Stop()
	acknowledged := c.clock.Now()
	for {
		select {
		case <-timer.C():
		case <-c.beatNow:
		case <-c.failing.Done():
			c.noQuorum.Store(true)
			c.announceFailure()
			return
		case <-c.ctx.Done():
			return
		}
		c.surveyLeaders()
		c.logMissingListener()
		ctx, cancel := context.WithTimeout(c.ctx, c.cfg.HeartbeatInterval)
		err := c.heartbeat(ctx)
		cancel()
		if err == nil {
			acknowledged = c.clock.Now()
		}
		c.noQuorum.Store(err != nil && c.clock.Now().Sub(acknowledged) >= c.cfg.SessionTimeout)
		if err != nil && c.ctx.Err() == nil {
			c.logger.Debug("heartbeat failed", "err", err)
			if remote, ok := errors.AsType[*replication.RemoteError](err); ok && remote.Code == callRemoved {
				c.markRemoved() // the removal may never reach this node's metadata
			}
		}
		timer.Reset(c.cfg.HeartbeatInterval)
	}
}

// announceFailure notifies the controller that this failed node is stopping. Otherwise the node
// would be assigned new replicas until its session expires.
func (c *Node) announceFailure() {
	for _, l := range c.leaders.Led(c.self) {
		c.leaders.Lost(l) // including the metadata shard, so that the heartbeat goes to the new controller
	}
	c.stopping.Store(true)
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.SessionTimeout)
	defer cancel()
	if err := c.heartbeat(ctx); err != nil && c.ctx.Err() == nil {
		c.logger.Debug("announcing node failure to the controller failed", "err", err)
	}
}

func (c *Node) heartbeat(ctx context.Context) error {
	req := heartbeatRequest{Node: c.self, Epoch: c.brokerEpoch().Epoch, Led: c.leaders.Led(c.self), Stopping: c.stopping.Load(), Applied: c.appliedIndexes(),
		Report: c.offline.ownReport()}
	return c.askLeader(ctx, func(addr string) error {
		var reply heartbeatReply
		var err error
		if addr == "" {
			reply, err = c.serveHeartbeat(ctx, req)
			err = c.toRemoteError(err)
		} else {
			reply, err = callJSON[heartbeatReply](ctx, c.transport, addr, callHeartbeat, req)
		}
		if err == nil {
			c.lagging.Store(&reply.Lagging)
			c.offline.reports.Store(&reply.Reports)
			for _, l := range reply.Leaders {
				if c.shards.get(l.Shard) == nil && l.Shard != raftmeta.MetadataShard {
					c.leaders.Learn(l)
				}
			}
		}
		return err
	})
}

// serveHeartbeat handles a heartbeat on the controller.
func (c *Node) serveHeartbeat(ctx context.Context, req heartbeatRequest) (heartbeatReply, error) {
	s := c.metaShard()
	if s == nil || !s.IsLeader() {
		return heartbeatReply{}, c.toCallError(&replication.NotLeaderError{Shard: raftmeta.MetadataShard})
	}
	b := c.machine.Image().Broker(req.Node)
	if b != nil && b.Removed {
		return heartbeatReply{}, &replication.CallError{Code: callRemoved, Message: fmt.Sprintf("node %d was removed", req.Node)}
	}
	if b == nil || b.Epoch != req.Epoch {
		return heartbeatReply{}, fmt.Errorf("node %d is not registered with epoch %d", req.Node, req.Epoch)
	}
	for _, l := range req.Led {
		if l.Node == req.Node && c.shards.get(l.Shard) == nil {
			c.leaders.Learn(l)
		}
	}
	c.controller.recordHeartbeat(req.Node, req.Epoch, !req.Stopping)
	lagging := c.controller.recordProgress(req.Node, req.Applied) // before unfencing, so that the node must prove that it is in sync
	if req.Stopping && !b.Fenced {
		if _, _, err := c.changeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) {
			return &raftmeta.FenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: req.Node, Epoch: req.Epoch}}, nil
		}); err != nil {
			return heartbeatReply{}, err
		}
	}
	if b.Fenced && !req.Stopping {
		if _, _, err := c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			return &raftmeta.UnfenceBroker{BrokerEpoch: raftmeta.BrokerEpoch{Node: req.Node, Epoch: req.Epoch}}, nil
		}); err != nil {
			return heartbeatReply{}, err
		}
	}
	return heartbeatReply{Leaders: c.leaders.All(), Lagging: lagging, Reports: c.controller.recordReport(req.Node, req.Report)}, nil
}

package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// metadataTimeout bounds a change of the metadata whose context has no end.
const metadataTimeout = time.Minute

// refusalWait bounds how long the image is waited for that shows why a change was refused.
const refusalWait = 2 * time.Second

// changeMetadata makes a change that decide decides on an image, and returns its result
// and an image that shows it. What has become stale meanwhile is decided anew, and so is what was refused for an
// image that is not the newest, so decide may be called again. A nil command is no change. The error is decide's, the
// *raftmeta.Error of a refusal, ctx's, or engine.ErrClosed.
func (c *Node) changeMetadata(ctx context.Context, decide func(img *raftmeta.Image) (raftmeta.Command, error)) (raftmeta.Result, *raftmeta.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	defer context.AfterFunc(c.changing, cancel)()
	defer context.AfterFunc(c.failing, cancel)() // what was changed would never be seen here
	for newest := false; ; {
		img := c.machine.Image()
		cmd, err := decide(img)
		if err != nil && !newest {
			newest = true
			if c.knowNewest(ctx); c.machine.Image() != img {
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
		refused := res.Err()
		if refused == nil || errors.Is(refused, raftmeta.Stale) {
			if img, err = c.machine.Wait(ctx, res.Index); err != nil {
				return res, nil, c.orClosed(err)
			}
		} else {
			// What it was refused for should be seen here; a node that is not of the
			// cluster any more never will.
			short, cancel := context.WithTimeout(ctx, refusalWait)
			if now, err := c.machine.Wait(short, res.Index); err == nil {
				img = now
			}
			cancel()
		}
		switch {
		case refused == nil, repeated && raftmeta.Shows(img, cmd):
			c.spread(ctx, img)
			return res, img, nil
		case !errors.Is(refused, raftmeta.Stale):
			return res, img, refused
		}
	}
}

// newestMax bounds how long the newest metadata is waited for. Without a leader there is none newer than what
// this node has.
const newestMax = time.Second

// knowNewest waits until this node has the metadata as it is now, if somebody leads it.
func (c *Node) knowNewest(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, newestMax)
	defer cancel()
	if err := c.metaShard().ReadIndex(ctx); err != nil {
		c.logger.Debug("the metadata may be old", "err", err)
	}
}

// orClosed returns engine.ErrClosed for an error of a call that ended because the Log closes, and
// what matches store.ErrFailed if it was because the node has failed.
func (c *Node) orClosed(err error) error {
	switch {
	case c.changing.Err() != nil:
		return engine.ErrClosed
	case c.failing.Err() != nil:
		return fmt.Errorf("leat: node %d: %w", c.self, mapStoreError(c.node.Err()))
	}
	return err
}

// spreadMax bounds how long a change waits for nodes that are slow to know of it.
const spreadMax = time.Second

// awaitRequest asks a node to answer when it knows the metadata up to an index.
type awaitRequest struct {
	Index base.RaftIndex `json:"index"`
	// Topic, if it is set, is the id of a topic whose leaders the node is to know too,
	// and whose partitions it is to have that it has a replica of.
	Topic *engine.TopicID `json:"topic,omitempty"`
	// Leaders are those of the topic that the asking node knows.
	Leaders []leadership `json:"leaders,omitempty"`
}

type awaitReply struct{}

// spread waits until the nodes that live know what an image has, as far as they answer:
// who made a change sees it at whichever node he asks next.
func (c *Node) spread(ctx context.Context, img *raftmeta.Image) {
	c.spreadTo(ctx, img, awaitRequest{Index: img.Index()}, func(base.NodeID) time.Duration { return spreadMax })
}

// spreadTopic is spread for a topic that is new or has grown: the nodes are to know its
// leaders too, and those are to take requests.
func (c *Node) spreadTopic(ctx context.Context, t *Topic) {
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
	c.spreadTo(ctx, img, req, func(node base.NodeID) time.Duration {
		if leads[node] {
			return readyTimeout // nothing can be done with the topic before
		}
		return spreadMax
	})
}

// spreadTo has the nodes that live answer an awaitRequest, each within its own bound.
func (c *Node) spreadTo(ctx context.Context, img *raftmeta.Image, req awaitRequest, bound func(base.NodeID) time.Duration) {
	if c.epoch.Load() == 0 {
		return // it is entering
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
				c.logger.Debug("a node may not know of a change of the metadata yet", "peer", b.ID, "index", img.Index(), "err", err)
			}
		})
	}
	wg.Wait()
}

// serveAwait waits until this node knows the metadata up to an index.
func (c *Node) serveAwait(ctx context.Context, req awaitRequest) (awaitReply, error) {
	img, err := c.machine.Wait(ctx, req.Index)
	if err == nil && c.epoch.Load() > 0 {
		c.adoptTopics(img)
	}
	for _, l := range req.Leaders {
		c.leaders.learn(l)
	}
	if err == nil && req.Topic != nil {
		if t := c.topicByID(*req.Topic); t != nil {
			c.awaitReady(ctx, t)
		}
	}
	return awaitReply{}, err
}

// propose has a command applied by the leader of the metadata, and returns its result.
// repeated says that it may have been applied before, by an attempt whose answer was lost.
// After an error it may be applied all the same.
func (c *Node) propose(ctx context.Context, cmd raftmeta.Command) (res raftmeta.Result, repeated bool, err error) {
	body := raftmeta.EncodeCommand(cmd)
	err = c.askLeader(ctx, func(addr string) error {
		if addr == "" {
			res, err = c.proposeHere(ctx, body)
			err = c.tellSelf(err)
		} else {
			res, err = c.proposeAt(ctx, addr, body)
		}
		repeated = repeated || mayBeDone(err)
		return err
	})
	return res, repeated, err
}

// mayBeDone tells errors of a call that may have been carried out all the same.
func mayBeDone(err error) bool {
	var remote *replication.RemoteError
	return errors.Is(err, replication.ErrTimeout) || errors.As(err, &remote) && remote.Code == callAgain
}

// proposeAt is propose at an address, where the leader of the metadata may be.
func (c *Node) proposeAt(ctx context.Context, addr string, body []byte) (raftmeta.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply, err := c.transport.Call(ctx, addr, callPropose, body)
	if err != nil {
		return raftmeta.Result{}, err
	}
	return raftmeta.DecodeResult(reply)
}

// tellSelf is tellLeader for a call to oneself.
func (c *Node) tellSelf(err error) error {
	if errors.Is(err, replication.ErrClosed) || errors.Is(err, store.ErrFailed) {
		return err // another attempt does not change it
	}
	var e *replication.CallError
	if errors.As(c.tellLeader(err), &e) {
		return &replication.RemoteError{Addr: c.cfg.RaftAddr, Code: e.Code, Message: e.Message}
	}
	return err
}

// proposeHere is propose on the node that leads the metadata.
func (c *Node) proposeHere(ctx context.Context, body []byte) (raftmeta.Result, error) {
	if c.metaShard() == nil {
		return raftmeta.Result{}, &replication.NotLeaderError{Shard: raftmeta.MetadataShard}
	}
	answer, err := c.metaShard().Propose(ctx, body)
	if err != nil {
		return raftmeta.Result{}, err
	}
	return raftmeta.DecodeResult(answer)
}

// registration is what this node says of itself.
func (c *Node) registration(clusterID string) raftmeta.RegisterBroker {
	r := raftmeta.RegisterBroker{
		Node:        c.self,
		ClusterID:   clusterID,
		Incarnation: c.incarnation,
		RaftAddr:    c.cfg.RaftAddr,
		ClientAddr:  c.cfg.ClientAddr,
		Rack:        c.cfg.Rack,
		Software:    softwareVersion,
		MinVersion:  raftmeta.MetadataVersionMin,
		MaxVersion:  raftmeta.MetadataVersionMax,
	}
	copy(r.Directory[:], c.identity.Directory)
	return r
}

// softwareVersion is what nodes tell each other, for people.
const softwareVersion = "leat/0"

// bootstrap gives the metadata of a new cluster its first command.
func (c *Node) bootstrap(ctx context.Context) error {
	if err := c.forgetLost(ctx); err != nil {
		return err
	}
	founders := make([]raftmeta.NodeID, len(c.identity.Founders))
	for i, m := range c.identity.Founders {
		founders[i] = m.Node
	}
	if len(founders) == 0 {
		return nil
	}
	if done, err := c.bootstrapWith(ctx); done || err != nil {
		return err
	}
	_, _, err := c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if img.ClusterID() != "" {
			return nil, nil
		}
		return &raftmeta.Bootstrap{ClusterID: c.identity.ClusterID, Founders: founders,
			ShardsPerFactor: c.cfg.ShardsPerFactor, DefaultReplicationFactor: c.cfg.ReplicationFactor}, nil
	})
	return err
}

// register makes this life of the node known. Its heartbeats let it take part.
func (c *Node) register(ctx context.Context) error {
	var res raftmeta.Result
	pause := engine.NewBackoff(c.clock, 100*time.Millisecond, time.Second)
	for {
		var err error
		r := c.registration(c.identity.ClusterID)
		if res, _, err = c.changeMetadata(ctx, func(*raftmeta.Image) (raftmeta.Command, error) { return &r, nil }); err == nil {
			break
		}
		if !errors.Is(err, raftmeta.NodeIDInUse) {
			return fmt.Errorf("leat: node %d cannot register with its cluster: %w", c.self, err)
		}
		// It may be the life before this one, until its session has run out.
		if perr := pause.Wait(ctx, nil); perr != nil {
			return fmt.Errorf("leat: node %d cannot register with its cluster: %w", c.self, errors.Join(err, perr))
		}
	}
	c.epoch.Store(uint64(res.Epoch))
	close(c.registered)
	return nil
}

// brokerEpoch is in whose name this life of the node asks for something.
func (c *Node) brokerEpoch() raftmeta.BrokerEpoch {
	return raftmeta.BrokerEpoch{Node: c.self, Epoch: base.RaftIndex(c.epoch.Load())}
}

// heartbeatRequest is a sign of life, with the shards that the node leads.
type heartbeatRequest struct {
	Node  base.NodeID    `json:"node"`
	Epoch base.RaftIndex `json:"epoch"`
	Led   []leadership   `json:"led,omitempty"`
	// Stopping says that the node is about to close.
	Stopping bool `json:"stopping,omitempty"`
}

// heartbeatReply tells all leaders that are known.
type heartbeatReply struct {
	Leaders []leadership `json:"leaders,omitempty"`
}

// heartbeats sends signs of life until the node closes or has failed: at every interval, and at
// once when this node begins to lead a shard, so that those know it that have no replica.
func (c *Node) heartbeats() {
	timer := c.clock.NewTimer(0)
	defer timer.Stop()
	acknowledged := c.clock.Now()
	for {
		select {
		case <-timer.C():
		case <-c.beatNow:
		case <-c.failing.Done():
			c.noQuorum.Store(true)
			c.tellFailed()
			return
		case <-c.ctx.Done():
			return
		}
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
				c.toldRemoved() // the metadata may never tell it here
			}
		}
		timer.Reset(c.cfg.HeartbeatInterval)
	}
}

// tellFailed tells the cluster that this node, which has failed, stops: it would be taken for
// dead only when its session has run out, and new replicas would be given to it until then.
func (c *Node) tellFailed() {
	for _, l := range c.leaders.led(c.self) {
		c.leaders.lost(l) // the metadata too: who leads it now is to be told
	}
	c.stopping.Store(true)
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.SessionTimeout)
	defer cancel()
	if err := c.heartbeat(ctx); err != nil && c.ctx.Err() == nil {
		c.logger.Debug("the cluster was not told that the node has failed", "err", err)
	}
}

func (c *Node) heartbeat(ctx context.Context) error {
	req := heartbeatRequest{Node: c.self, Epoch: c.brokerEpoch().Epoch, Led: c.leaders.led(c.self), Stopping: c.stopping.Load()}
	return c.askLeader(ctx, func(addr string) error {
		var reply heartbeatReply
		var err error
		if addr == "" {
			reply, err = c.serveHeartbeat(ctx, req)
			err = c.tellSelf(err)
		} else {
			reply, err = callJSON[heartbeatReply](ctx, c.transport, addr, callHeartbeat, req)
		}
		if err == nil {
			for _, l := range reply.Leaders {
				if c.shards.get(l.Shard) == nil && l.Shard != raftmeta.MetadataShard {
					c.leaders.learn(l)
				}
			}
		}
		return err
	})
}

// serveHeartbeat takes a sign of life, on the leader of the metadata.
func (c *Node) serveHeartbeat(ctx context.Context, req heartbeatRequest) (heartbeatReply, error) {
	s := c.metaShard()
	if s == nil || !s.IsLeader() {
		return heartbeatReply{}, c.tellLeader(&replication.NotLeaderError{Shard: raftmeta.MetadataShard})
	}
	b := c.machine.Image().Broker(req.Node)
	if b != nil && b.Removed {
		return heartbeatReply{}, &replication.CallError{Code: callRemoved, Message: fmt.Sprintf("node %d was removed", req.Node)}
	}
	if b == nil || b.Epoch != req.Epoch {
		return heartbeatReply{}, fmt.Errorf("node %d has no registration of epoch %d", req.Node, req.Epoch)
	}
	for _, l := range req.Led {
		if l.Node == req.Node && c.shards.get(l.Shard) == nil {
			c.leaders.learn(l)
		}
	}
	c.alive(req.Node, req.Epoch, !req.Stopping)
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
	return heartbeatReply{Leaders: c.leaders.all()}, nil
}

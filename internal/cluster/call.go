package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// The calls of nodes to each other at their Raft addresses: what is needed to form a
// cluster, by the one that leads the metadata, and for what Kafka's protocol has no
// request for. Requests and answers are JSON, but for callPropose, which carries a command
// and its result.
const (
	callHello     uint8 = 1  // helloRequest: who are you, and what do you know of me
	callJoin      uint8 = 2  // joinRequest: make me known
	callPropose   uint8 = 3  // a command of raftmeta, to the leader of the metadata
	callHeartbeat uint8 = 4  // heartbeatRequest, to the leader of the metadata
	callProgress  uint8 = 5  // progressRequest: how far are you
	callAwait     uint8 = 6  // awaitRequest: know the metadata up to there
	callRetain    uint8 = 7  // retainRequest, to the leader of partitions
	callElect     uint8 = 8  // electRequest, to the leader of a shard
	callCompact   uint8 = 9  // compactRequest, to a node with replicas of partitions
	callRows      uint8 = 10 // rowsRequest, to the leader of a partition
	callLock      uint8 = 11 // lockRequest, to the leader of a partition
	callRoom      uint8 = 20 // roomRequest: how much more can you store
	callAge       uint8 = 21 // ageRequest: so old is my directory
	callRebuild   uint8 = 22 // as callJoin, of a node that gives up its directory: earlier versions would not ask whether it may
	callHold      uint8 = 23 // holdRequest: commit no transaction for a moment
	callDisk      uint8 = 30 // diskReport: my disk is full, or has space again
)

// The codes of a CallError.
const (
	// callNotLeader is of a node that does not lead the metadata; the text is the address
	// of the one that does, if it is known.
	callNotLeader uint16 = 1
	// callAgain is of a leader that could not do what it was asked for now, as when it has
	// lost its majority and does not know yet, its disk has failed, or it is closing. It may
	// have been done all the same. callJoin never answers it.
	callAgain uint16 = 2
	// callRefused is of callJoin and callRebuild alone, for what another attempt does not change. Nodes know
	// it by this number, which must not mean anything else there.
	callRefused uint16 = 2
	// callChanged is of callLock: store.ErrRowChanged.
	callChanged uint16 = 3
	// callRemoved is of callHeartbeat, for a node that was removed.
	callRemoved uint16 = 4
)

// callTimeout bounds one attempt of a call.
const callTimeout = 5 * time.Second

// serveCall answers the calls of other nodes. What a node needs before it knows its cluster is
// for everybody, the rest for nodes of this cluster alone.
func (c *Node) serveCall(ctx context.Context, from replication.Peer, kind uint8, body []byte) ([]byte, error) {
	if own := c.transport.ClusterID(); own != "" && own == from.ClusterID {
		c.meet(from.Node, from.Addr)
	}
	switch kind {
	case callHello:
		return answerJSON(ctx, body, c.serveHello)
	case callJoin:
		return answerJSON(ctx, body, c.serveJoin)
	}
	switch own := c.transport.ClusterID(); {
	case own == "" && kind == callRebuild:
		return nil, errors.New(c.starting().Error()) // whose code means callRefused there
	case own == "":
		return nil, c.starting()
	case from.ClusterID != own:
		return nil, fmt.Errorf("node %d must belong to cluster %q for a call of kind %d", from.Node, own, kind)
	}
	c.heard(from.Node)
	switch kind {
	case callRetain, callElect, callCompact, callRows, callLock, callRoom, callHold: // need what Open sets last
		if !c.serving.Load() {
			return nil, c.starting()
		}
	}
	switch kind {
	case callRebuild:
		return answerJSON(ctx, body, c.serveJoin)
	case callAge:
		return answerJSON(ctx, body, c.serveAge)
	case callProgress:
		return answerJSON(ctx, body, c.serveProgress)
	case callAwait:
		return answerJSON(ctx, body, c.serveAwait)
	case callRetain:
		return answerJSON(ctx, body, c.serveRetain)
	case callElect:
		return answerJSON(ctx, body, c.serveElect)
	case callCompact:
		return answerJSON(ctx, body, c.serveCompact)
	case callRows:
		return answerJSON(ctx, body, c.serveRows)
	case callLock:
		return answerJSON(ctx, body, c.serveLock)
	case callRoom:
		return answerJSON(ctx, body, c.serveRoom)
	case callDisk:
		return answerJSON(ctx, body, c.serveDisk)
	case callHold:
		return answerJSON(ctx, body, c.serveHold)
	case callHeartbeat:
		return answerJSON(ctx, body, c.serveHeartbeat)
	case callPropose:
		res, err := c.proposeHere(ctx, body)
		if err != nil {
			return nil, c.tellLeader(err)
		}
		return res.Encode(), nil
	}
	return nil, fmt.Errorf("a call of kind %d is not known to this version", kind)
}

// starting is what a node answers that cannot serve a call yet.
func (c *Node) starting() error {
	return &replication.CallError{Code: callAgain, Message: fmt.Sprintf("node %d is starting", c.self)}
}

// heard lets the metadata come to a node that follows it without a vote, as one that joins,
// if it has missed some: see replication.Shard.Heard.
func (c *Node) heard(node base.NodeID) {
	meta, s := c.metaShard(), c.machine.Image().Shard(raftmeta.MetadataShard)
	if meta == nil || s == nil {
		return
	}
	if r, ok := s.On(node); ok && r.State != raftmeta.ReplicaVoter {
		meta.Heard(r.ID)
	}
}

func answerJSON[Q, A any](ctx context.Context, body []byte, serve func(context.Context, Q) (A, error)) ([]byte, error) {
	var req Q
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	a, err := serve(ctx, req)
	if err != nil {
		return nil, err
	}
	return json.Marshal(a)
}

// callJSON calls the node at an address.
func callJSON[A any](ctx context.Context, t *replication.Transport, addr string, kind uint8, req any) (A, error) {
	return exchangeJSON[A](ctx, t.Call, addr, kind, req)
}

// askJSON is callJSON by Transport.Ask, for what may be served twice.
func askJSON[A any](ctx context.Context, t *replication.Transport, addr string, kind uint8, req any) (A, error) {
	return exchangeJSON[A](ctx, t.Ask, addr, kind, req)
}

func exchangeJSON[A any](ctx context.Context, call func(ctx context.Context, addr string, kind uint8, body []byte) ([]byte, error), addr string, kind uint8, req any) (a A, err error) {
	body, err := json.Marshal(req)
	if err != nil {
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply, err := call(ctx, addr, kind, body)
	if err != nil {
		return a, err
	}
	return a, json.Unmarshal(reply, &a)
}

// tellLeader makes an error of this node one that tells the caller who leads the metadata,
// if it is not this node, or whether to try again.
func (c *Node) tellLeader(err error) error {
	if errors.Is(err, replication.ErrNotLeader) {
		addr := ""
		if node := c.leaders.get(raftmeta.MetadataShard).Node; node != c.self {
			addr = c.raftAddr(node)
		}
		return &replication.CallError{Code: callNotLeader, Message: addr}
	}
	// A leader whose disk has failed is replaced.
	if replication.Retriable(err) || errors.Is(err, replication.ErrClosed) || errors.Is(err, store.ErrFailed) {
		return &replication.CallError{Code: callAgain, Message: err.Error()}
	}
	return err
}

// raftAddr returns where a node is reached by its peers, "" if that is not known.
func (c *Node) raftAddr(node base.NodeID) string {
	if b := c.machine.Image().Broker(node); b != nil && !b.Removed {
		return b.RaftAddr
	}
	for _, m := range c.founders() {
		if m.Node == node {
			return m.RaftAddr
		}
	}
	return c.cfg.Seeds[uint64(node)]
}

// askLeader calls ask with the addresses of nodes that may lead the metadata, until one
// does or ctx ends. An address of "" is this node.
func (c *Node) askLeader(ctx context.Context, ask func(addr string) error) error {
	pause := engine.NewBackoff(c.clock, engine.LeaderBackoffMin, engine.LeaderBackoffMax)
	var last error
	hint := ""
	for {
		changed := c.leaders.Next()
		addr := hint
		if addr == "" {
			if node := c.leaders.get(raftmeta.MetadataShard).Node; node != 0 && node != c.self {
				addr = c.raftAddr(node)
			} else if node == 0 || c.metaShard() == nil {
				addr = c.nextSeed()
			}
		}
		err := ask(addr)
		if err == nil {
			return nil
		}
		hint = ""
		var remote *replication.RemoteError
		switch {
		case errors.As(err, &remote) && remote.Code == callNotLeader:
			if remote.Message != "" && remote.Message != addr && remote.Message != c.cfg.RaftAddr {
				hint = remote.Message
			}
		case remote != nil && remote.Code != callAgain:
			return err // the leader's own answer
		case isRefusedForGood(err), !passes(err):
			return err
		}
		if last = err; hint != "" && pause.First() {
			continue
		}
		if err := pause.Wait(ctx, changed); err != nil {
			return errors.Join(err, fmt.Errorf("the leader of the metadata was not reached: %w", last))
		}
		if c.ctx.Err() != nil {
			return engine.ErrClosed
		}
	}
}

// isRefusedForGood tells refusals that another attempt does not change. A node whose disk
// has failed, or that only starts, is no reason to give up on the others.
func isRefusedForGood(err error) bool {
	var refused *replication.RefusedError
	return errors.As(err, &refused) && refused.Reason != replication.RefusedNotReady && refused.Reason != replication.RefusedFailed
}

// passes tells errors of a node or the network that may be gone with the next attempt.
func passes(err error) bool {
	return !errors.Is(err, engine.ErrClosed) && !errors.Is(err, replication.ErrClosed) && !errors.Is(err, store.ErrFailed) && !errors.Is(err, replication.ErrTooLarge)
}

// nextSeed returns the address of another node that this one knows without the
// metadata, a different one each time; "" if there is none.
func (c *Node) nextSeed() string {
	others := c.otherSeeds()
	if len(others) == 0 {
		return ""
	}
	return others[int(c.seedTurn.Add(1))%len(others)].RaftAddr
}

package core

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

type registeredHandler struct {
	audience rpc.Audience
	serve    rpc.Handler
}

// Handle registers the handler of a kind of call. It must be called before Listen.
func (c *Core) Handle(kind uint8, to rpc.Audience, h rpc.Handler) {
	c.handlers[kind] = registeredHandler{to, h}
}

// ServeCall dispatches the calls of other nodes.
func (c *Core) ServeCall(ctx context.Context, from multiraft.Peer, kind uint8, body []byte) ([]byte, error) {
	own := c.Transport.ClusterID()
	if own != "" && own == from.ClusterID {
		c.hooks.Contacted(from.Node, from.Addr)
	}
	h, known := c.handlers[kind]
	switch {
	case h.audience == rpc.ToAnyone:
		return h.serve(ctx, from.Node, body)
	case own == "" && kind == rpc.KindRebuild:
		return nil, errors.New(c.starting().Error()) // drop the code, which means CallRejected for this call
	case own == "":
		return nil, c.starting()
	case from.ClusterID != own:
		return nil, fmt.Errorf("node %d must belong to cluster %q for a call of kind %d", from.Node, own, kind)
	}
	c.heard(from.Node)
	switch {
	case !known:
		return nil, fmt.Errorf("call kind %d is not supported by this version", kind)
	case h.audience == rpc.ToMembersOnceServing && !c.IsServing():
		return nil, c.starting()
	}
	return h.serve(ctx, from.Node, body)
}

// servePropose proposes another node's metadata command.
func (c *Core) servePropose(ctx context.Context, _ base.NodeID, body []byte) ([]byte, error) {
	res, err := c.proposeHere(ctx, body)
	if err != nil {
		return nil, c.ToCallError(err)
	}
	return res.Encode(), nil
}

// starting returns the error for a call that the node cannot serve yet.
func (c *Core) starting() error {
	return &multiraft.CallError{Code: rpc.CodeRetry, Message: fmt.Sprintf("node %d is starting", c.Self)}
}

// heard resumes metadata replication to a learner, such as a joining node, that has missed entries.
// See multiraft.Shard.Heard.
func (c *Core) heard(node base.NodeID) {
	meta, s := c.MetaShard(), c.Machine.Image().Shard(raftmeta.MetadataShard)
	if meta == nil || s == nil {
		return
	}
	if r, ok := s.On(node); ok && r.State != raftmeta.ReplicaVoter {
		meta.Heard(r.ID)
	}
}

// ToCallError converts a local error to a CallError that redirects the caller to the controller or
// asks it to retry. Other errors are returned unchanged.
func (c *Core) ToCallError(err error) error {
	if errors.Is(err, multiraft.ErrNotLeader) {
		addr := ""
		if node := c.Leaders.Get(raftmeta.MetadataShard).Node; node != c.Self {
			addr = c.RaftAddr(node)
		}
		return &multiraft.CallError{Code: rpc.CodeNotLeader, Message: addr}
	}
	// A leader whose disk has failed will be replaced.
	if multiraft.Retriable(err) || errors.Is(err, multiraft.ErrClosed) || errors.Is(err, storetype.ErrFailed) {
		return &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return err
}

// RaftAddr returns a node's Raft name, which the transport resolves, or "" if unknown.
func (c *Core) RaftAddr(node base.NodeID) string {
	if b := c.Machine.Image().Broker(node); b != nil && (!b.Removed || c.Leaders.Get(raftmeta.MetadataShard).Node == node) {
		return b.RaftAddr // a removed node can be the controller until it has lost its vote
	}
	for _, m := range c.hooks.Founders() {
		if m.Node == node {
			return m.RaftAddr
		}
	}
	return c.hooks.RaftName(node)
}

// AskController calls ask with the addresses of candidate controllers until one is the controller or
// ctx ends. The address "" means this node.
func (c *Core) AskController(ctx context.Context, ask func(addr string) error) error {
	var last error
	hint, previous := "", base.NodeID(0)
	for attempt := range c.Attempts(ctx) {
		if !attempt.First() && c.Ctx.Err() != nil {
			return engine.ErrClosed
		}
		addr, node := "", c.Leaders.Get(raftmeta.MetadataShard).Node
		// During an election, a seed may still name the isolated former controller. If this node has learned of a
		// controller since it got that hint, the hint is the older news.
		elected := node != 0 && node != previous
		previous = node
		switch {
		case hint != "" && !elected:
			addr = hint
		case node != 0 && node != c.Self:
			addr = c.RaftAddr(node)
		case node == 0 || c.MetaShard() == nil:
			// A joining node knows no controller yet. Any member can redirect it.
			addr = c.nextSeed()
		}
		err := ask(addr)
		if err == nil {
			return nil
		}
		hint, last = "", err
		var remote *multiraft.RemoteError
		switch {
		case errors.As(err, &remote) && remote.Code == rpc.CodeNotLeader:
			if remote.Message != "" && remote.Message != addr && remote.Message != c.Name() {
				hint = remote.Message
			}
		case remote != nil && remote.Code != rpc.CodeRetry:
			return err // the controller's own response
		case rpc.IsPermanentRejection(err), !rpc.IsTransient(err):
			return err
		}
		if hint != "" && attempt.First() { // until an attempt has failed without a redirect
			attempt.SkipBackoff()
		}
	}
	return engine.Interrupted(context.Cause(ctx), fmt.Errorf("controller unreachable: %w", last))
}

// nextSeed returns, round-robin, the address of a peer that is known without the metadata, or "" if
// there is none.
func (c *Core) nextSeed() string {
	others := c.hooks.Seeds()
	if len(others) == 0 {
		return ""
	}
	return others[int(c.seedNext.Add(1))%len(others)].RaftAddr
}

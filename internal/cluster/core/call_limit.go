package core

import (
	"context"

	"github.com/leatlog/leat/internal/base"
)

const (
	// callsAtOnce is a third of what the transport allows, so that heartbeats get through while a leader hangs.
	callsAtOnce = 32
	// fencedCallsAtOnce is the separate bound for calls to fenced nodes. They usually hang until their
	// timeout, and must not delay the calls to other nodes.
	fencedCallsAtOnce = 4
)

// CallLimit bounds the calls in flight of one kind.
type CallLimit struct {
	core         *Core
	live, fenced chan struct{} // semaphores
}

// NewCallLimit returns a CallLimit without calls.
func (c *Core) NewCallLimit() *CallLimit {
	return &CallLimit{core: c, live: make(chan struct{}, callsAtOnce), fenced: make(chan struct{}, fencedCallsAtOnce)}
}

// Acquire waits until a call to a node may start. The caller must call release when it has ended.
func (l *CallLimit) Acquire(ctx context.Context, node base.NodeID) (release func(), err error) {
	slots := l.live
	if b := l.core.Machine.Image().Broker(node); b != nil && b.Fenced {
		slots = l.fenced
	}
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

package client

import (
	"context"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
)

// The interfaces that a Client shares with the engines have these further methods. Only a coordinator, a commit or an
// operations.Operator calls them, and those run on the server.

// MemberNode implements engine.GroupBackend.
func (*Client) MemberNode(string) coordinator.NodeState { return coordinator.NodeState{} }

// WakeMember implements engine.GroupBackend.
func (*Client) WakeMember(string, string) {}

// GroupLog implements engine.GroupBackend.
func (*Client) GroupLog(context.Context, int32) (coordinator.Log, error) {
	return nil, engine.ErrDialed
}

func (groups) AttachShareTopics(context.Context, string, []string) error { return engine.ErrDialed }

func (groups) RegisterShareGroup(context.Context, string, []string) error { return engine.ErrDialed }
func (groups) ShareTopics(context.Context, string) ([]string, error)      { return nil, engine.ErrDialed }

func (groups) DeleteShareOffsets(context.Context, string, []string, coordinator.Origin) ([]coordinator.TopicResult, error) {
	return nil, engine.ErrDialed
}

func (leader) Hold(context.Context, queue.Member, queue.Owner, []queue.Ack) (int64, error) {
	return 0, engine.ErrDialed
}

func (leader) Alter(context.Context, sharetype.Change) error { return engine.ErrDialed }

func (leader) List(context.Context, queue.Listing) (sharetype.Page, error) {
	return sharetype.Page{}, engine.ErrDialed
}

func (leader) Act(context.Context, queue.Action) (none queue.Outcome, _ error) {
	return none, engine.ErrDialed
}

func (leader) Select(context.Context, queue.Selection) (queue.Selected, error) {
	return queue.Selected{}, engine.ErrDialed
}

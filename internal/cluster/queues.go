package cluster

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
)

// CheckQueues implements engine.Queues. Share partitions are not replicated, so a cluster has none.
func (n *Node) CheckQueues() error { return engine.ErrNoQueues }

// EnableQueues implements engine.Queues.
func (n *Node) EnableQueues(context.Context) error { return n.CheckQueues() }

// Share implements engine.Queues.
func (n *Node) Share(engine.Partition, string) (share.Leader, error) { return nil, n.CheckQueues() }

// ShareGroups implements engine.Queues.
func (n *Node) ShareGroups(context.Context, engine.Partition) ([]store.ShareGroup, error) {
	return nil, nil
}

package controller

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/raftmeta"
)

// ServeSpace returns a node's response to a request for the size of a shard.
func ServeSpace(ctx context.Context, c *core.Core, shard base.ShardID) (raftmeta.UsageReport, error) {
	return (&Surveyor{core: c}).serveSpace(ctx, spaceRequest{Shards: []base.ShardID{shard}})
}

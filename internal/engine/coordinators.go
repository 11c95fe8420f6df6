package engine

import (
	"context"

	"github.com/leatlog/leat/internal/coordinator"
)

// Groups routes requests to the group coordinators, local or remote.
type Groups interface {
	Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error)
	Watch(group, member string) (news <-chan struct{}, stop func())
	CommitOffsets(ctx context.Context, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error)
	ResetOffsets(ctx context.Context, req coordinator.ResetRequest) ([]coordinator.PartitionResult, error)
	FetchOffsets(ctx context.Context, req coordinator.FetchRequest) ([]coordinator.CommittedOffset, error)
	DeleteOffsets(ctx context.Context, req coordinator.DeleteRequest) ([]coordinator.PartitionResult, error)
	ListGroups(ctx context.Context, filter coordinator.ListFilter) ([]coordinator.GroupListing, error)
	DescribeGroup(ctx context.Context, group string) (coordinator.GroupDescription, error)
	DeleteGroup(ctx context.Context, group string, from coordinator.Origin) error
}

package engine

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
)

// GroupBackend connects the local group coordinator to its storage and to the other nodes.
type GroupBackend interface {
	// Groups returns a client for all group coordinators. here is the local coordinator.
	Groups(here *coordinator.Coordinator) Groups
	// GroupMembersLocal reports whether all embedded group members run in this process, as on a
	// standalone Log.
	GroupMembersLocal() bool
	// Stretch extends the timeout of a request to a coordinator while a cluster's disks are slow.
	Stretch(timeout time.Duration) time.Duration
	// NewMemberID returns the id for an embedded member. With endsWithNode, a cluster removes the member when its
	// node is gone, which can be after session without a heartbeat. Otherwise session is 0.
	NewMemberID(endsWithNode bool) (id string, session time.Duration)
	// MemberNode and WakeMember are those of coordinator.Options.
	MemberNode(member string) coordinator.NodeState
	WakeMember(group, member string)
	// GroupLog returns a __consumer_offsets partition for the local coordinator.
	GroupLog(ctx context.Context, number int32) (coordinator.Log, error)
}

// TransactionBackend does the same for the local transaction coordinator.
type TransactionBackend interface {
	// TransactionLog returns a __transaction_state partition for the local coordinator.
	TransactionLog(ctx context.Context, number int32) (txn.Log, error)
	// TransactionCoordinatorOf returns the node that coordinates a transactional id.
	TransactionCoordinatorOf(ctx context.Context, id string) (int32, error)
	// Admit asks the transaction coordinator whether a producer may write to partitions. It calls
	// here if the coordinator is local, and forwards the request otherwise.
	Admit(ctx context.Context, req *txn.AddRequest, here func(ctx context.Context, req *txn.AddRequest) error) error
	// WriteMarkers ends transactions in partitions that this node leads. It returns an error or nil
	// for each partition of each element of list.
	WriteMarkers(ctx context.Context, list []txn.Markers) [][]error
}

// Groups routes requests to the group coordinators, local or remote.
type Groups interface {
	Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error)
	Watch(group, member string) (changes <-chan struct{}, stop func())
	CommitOffsets(ctx context.Context, req coordinator.CommitRequest) ([]coordinator.PartitionResult, error)
	ResetOffsets(ctx context.Context, req coordinator.ResetRequest) ([]coordinator.PartitionResult, error)
	FetchOffsets(ctx context.Context, req coordinator.FetchRequest) ([]coordinator.CommittedOffset, error)
	DeleteOffsets(ctx context.Context, req coordinator.DeleteRequest) ([]coordinator.PartitionResult, error)
	ListGroups(ctx context.Context, filter coordinator.ListFilter) ([]coordinator.GroupListing, error)
	DescribeGroup(ctx context.Context, group string) (coordinator.GroupDescription, error)
	DeleteGroup(ctx context.Context, group string, from coordinator.Origin) error
	RegisterShareGroup(ctx context.Context, group string, topics []string) error
	AttachShareTopics(ctx context.Context, group string, topics []string) error
	DeleteShareOffsets(ctx context.Context, group string, topics []string, from coordinator.Origin) ([]coordinator.TopicResult, error)
	ShareTopics(ctx context.Context, group string) ([]string, error)
}

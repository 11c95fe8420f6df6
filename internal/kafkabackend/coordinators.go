package kafkabackend

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// Coordinator implements kafka.Backend. As in Kafka, the first lookup creates __consumer_offsets.
func (b *backend) Coordinator(ctx context.Context, group string) (int32, error) {
	node, err := b.Broker.CoordinatorOf(ctx, group)
	if err == nil {
		_, _ = b.coordinator(ctx, group, true) // a request that needs the topic tries again, and reports the error
	}
	return node, err
}

// coordinator returns the group coordinator, or nil if there are no groups yet and create is false.
func (b *backend) coordinator(ctx context.Context, group string, create bool) (*coordinator.Coordinator, error) {
	if err := catalog.ValidateGroupID(group); err != nil && group != "" { // the coordinator decides where an empty ID is allowed
		return nil, err
	}
	if err := b.o.Calls.Begin(ctx); errors.Is(err, engine.ErrClosed) {
		return nil, fmt.Errorf("%w: %w", coordinator.ErrNotCoordinator, err) // another node is or will be the coordinator
	} else if err != nil {
		return nil, err
	}
	defer b.o.Calls.End()
	return b.o.Groups.Local(ctx, create)
}

// ServeGroup implements kafka.Backend.
func (b *backend) ServeGroup(ctx context.Context, c kafka.Client, req kmsg.Request) kmsg.Response {
	if b.o.ReadOnly && !onlyReads(req) {
		return rejectGroupRequest(ctx, b.groups, c, req)
	}
	return b.groups.Serve(ctx, c, req)
}

// transactionCoordinator is like coordinator, for transactional IDs.
func (b *backend) transactionCoordinator(ctx context.Context, create bool) (*txn.Coordinator, error) {
	if err := b.o.Calls.Begin(ctx); errors.Is(err, engine.ErrClosed) {
		return nil, fmt.Errorf("%w: %w", txn.ErrNotCoordinator, err)
	} else if err != nil {
		return nil, err
	}
	defer b.o.Calls.End()
	return b.o.Transactions.Local(ctx, create)
}

// admitOffsets implements coordapi.Server.Verify.
func (b *backend) admitOffsets(ctx context.Context, partition int32, req *kmsg.TxnOffsetCommitRequest) (ended base.Offset, err error) {
	t := b.o.Admin.Catalog.Topic(engine.OffsetsTopic)
	if t == nil {
		return 0, engine.WithTopic(engine.OffsetsTopic, engine.ErrUnknownTopic)
	}
	r, err := local.Open(t.Partitions()[partition].At)
	if errors.Is(err, engine.ErrNoReplica) {
		return 0, fmt.Errorf("%w: %w", coordinator.ErrNotCoordinator, err)
	}
	if err != nil {
		return 0, err
	}
	err = b.transactions.AdmitOffsets(ctx, b.Clock(), partition, req, func() { _, ended = r.Transaction(req.ProducerID) })
	return ended, err
}

// Transactions implements kafka.Backend.
func (b *backend) Transactions() kafka.Transactions {
	if b.o.ReadOnly {
		return readOnlyTransactions{&b.transactions}
	}
	return &b.transactions
}

package kafkabackend

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordapi"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/kafka"
)

// onlyReads reports whether a read-only Log serves a request to a coordinator. These requests bypass the engine, which
// rejects all other writes.
func onlyReads(req kmsg.Request) bool {
	switch kmsg.Key(req.Key()) {
	case kmsg.OffsetFetch, kmsg.ListGroups, kmsg.DescribeGroups, kmsg.ConsumerGroupDescribe, kmsg.ShareGroupDescribe,
		kmsg.DescribeShareGroupOffsets, kmsg.DescribeTransactions, kmsg.ListTransactions:
		return true
	}
	return false
}

// rejectGroupRequest has a copy of the server build the response, which differs for each request.
func rejectGroupRequest(ctx context.Context, s coordapi.Server, c kafka.Client, req kmsg.Request) kmsg.Response {
	s.Coordinator = func(context.Context, string, bool) (*coordinator.Coordinator, error) { return nil, engine.ErrReadOnly }
	return s.Serve(ctx, c, req)
}

type readOnlyTransactions struct{ *coordapi.Transactions }

// Serve implements kafka.Transactions.
func (t readOnlyTransactions) Serve(ctx context.Context, c kafka.Client, req kmsg.Request) kmsg.Response {
	s := *t.Transactions
	if !onlyReads(req) {
		s.Coordinator = func(context.Context, bool) (*txn.Coordinator, error) { return nil, engine.ErrReadOnly }
	}
	return s.Serve(ctx, c, req)
}

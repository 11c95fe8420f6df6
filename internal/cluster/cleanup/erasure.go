package cleanup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// CatchUp implements engine.Maintenance.
func (cl *Cleaner) CatchUp(ctx context.Context, partitions []base.PartitionID, report progress.Reporter) error {
	return cl.logs.CatchUp(ctx, partitions, report)
}

// ReleaseLogs implements engine.Maintenance.
func (cl *Cleaner) ReleaseLogs(ctx context.Context, partitions []base.PartitionID, report progress.Reporter) error {
	return cl.logs.ReleaseLogs(ctx, partitions, report)
}

// PollErasure implements engine.Maintenance. It also asks the nodes without replicas, whose files may have former ones.
func (cl *Cleaner) PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error) {
	own, err := cl.core.Host.PollErasure(ctx, id)
	if err != nil {
		return nil, err
	}
	brokers := slices.Collect(cl.core.Machine.Image().Brokers()) // current, once this node has erased
	all := make([]eraseapi.Status, len(brokers))
	fanout.Each(len(brokers), func(i int) {
		all[i] = own
		if brokers[i].ID != cl.core.Self {
			all[i] = cl.pollNode(ctx, brokers[i].RaftAddr, id)
		}
		all[i].Node = uint64(brokers[i].ID)
	})
	return all, context.Cause(ctx)
}

func (cl *Cleaner) pollNode(ctx context.Context, addr, id string) eraseapi.Status {
	ctx, cancel := context.WithTimeout(ctx, eraseapi.PollWait+2*cl.core.Pace().RoundTrip)
	defer cancel()
	s, err := rpc.Ask[eraseapi.Status](ctx, cl.core.Transport, addr, rpc.KindErase, id)
	if remote, ok := errors.AsType[*multiraft.RemoteError](err); ok && remote.Code != rpc.CodeRetry {
		return eraseapi.Status{State: eraseapi.Failed, Reason: fmt.Sprintf("node cannot erase; it may need an upgrade: %v", err)}
	} else if err != nil {
		return eraseapi.Status{State: eraseapi.Unreachable, Reason: err.Error()}
	}
	return s
}

func (cl *Cleaner) serveErase(ctx context.Context, id string) (eraseapi.Status, error) {
	s, err := cl.core.Host.PollErasure(ctx, id)
	if err != nil {
		return s, &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return s, nil
}

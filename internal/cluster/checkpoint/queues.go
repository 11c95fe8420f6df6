package checkpoint

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/replication"
)

func (cp *Checkpointer) serveExport(ctx context.Context, req share.ExportRequest) (share.ExportResponse, error) {
	resp, err := cp.queues.ExportShares(ctx, req)
	if err != nil && !errors.Is(err, store.ErrCorrupt) {
		err = &replication.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return resp, err
}

// exportFrom makes one attempt to have a node serve a request. Node 0 stands for no leader.
func (cp *Checkpointer) exportFrom(ctx context.Context, node int32, req share.ExportRequest) (share.ExportResponse, error) {
	switch id := base.NodeID(node); id {
	case 0:
		return share.ExportResponse{}, errors.New("a partition has no leader")
	case cp.core.Self:
		return cp.queues.ExportShares(ctx, req)
	default:
		return rpc.Ask[share.ExportResponse](ctx, cp.core.Transport, cp.core.RaftAddr(id), rpc.KindExport, req)
	}
}

// isTransientExportError reports whether another attempt of exportFrom, or another leader, may succeed.
func isTransientExportError(err error) bool {
	if remote, ok := errors.AsType[*replication.RemoteError](err); ok {
		return remote.Code == rpc.CodeRetry
	}
	return rpc.IsTransient(err) && !rpc.IsPermanentRejection(err) && !errors.Is(err, store.ErrCorrupt)
}

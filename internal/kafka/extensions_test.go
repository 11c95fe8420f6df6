package kafka

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// A fakeCluster has no tables, dead letters or tiered storage. The end-to-end tests cover them with a Log.

func (*fakeNode) NodeState() []kafkatype.ConfigEntry         { return nil }
func (*fakeNode) CreatesDeadLetterTopic(string, string) bool { return false }

func (*fakeNode) AdoptedDeadLetterTopic(context.Context, string) (string, error) { return "", nil }

func (*fakeNode) ReadTable(context.Context, *tableapi.Request, *tableapi.Builder) error {
	return errors.ErrUnsupported
}

func (*fakeNode) PollErasure(context.Context, string) ([]eraseapi.Status, error) {
	return nil, errors.ErrUnsupported
}

func (*fakeNode) ExportShares(context.Context, sharetype.ExportRequest) (sharetype.ExportResponse, error) {
	return sharetype.ExportResponse{}, errors.ErrUnsupported
}

func (*fakeNode) Redrive(context.Context, string, func(string, []string) error) (int, error) {
	return 0, errors.ErrUnsupported
}

func (*fakeNode) OperateQueue(context.Context, *queueapi.Request, queueapi.Authorize) (queueapi.Response, error) {
	return queueapi.Response{}, errors.ErrUnsupported
}

func (nodeTopic) IsTiered() bool { return false }

func (r *fakeReplica) LocalStart() (base.Offset, error)                 { return r.LogStart(), nil }
func (r *fakeReplica) AwaitMaxTimestamp(context.Context) (int64, error) { return r.MaxTimestamp(), nil }
func (*fakeReplica) Row([]byte) (storetype.Row, bool, error)            { return storetype.Row{}, false, nil }

func (*fakeReplica) CountRecords(base.Offset, base.Offset, bool) (n, open int64, err error) {
	return 0, 0, errors.ErrUnsupported
}

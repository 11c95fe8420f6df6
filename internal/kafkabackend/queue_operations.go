package kafkabackend

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/operations"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// OperateQueue is the optional part of kafka.Backend for package queueapi.
func (b *backend) OperateQueue(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (queueapi.Response, error) {
	resp, err := b.o.Operator.ServeQueue(ctx, req, authorize)
	switch {
	case errors.Is(err, operations.ErrUnknownOperation):
		err = &kafkatype.Error{Code: kafkatype.InvalidRequest, Text: err.Error()}
	case errors.Is(err, engine.ErrOutcomeUnknown): // the code of its cause may stand for a rejection
		err = &kafkatype.Error{Code: kafkatype.RequestTimedOut, Text: err.Error()}
	}
	return resp, err
}

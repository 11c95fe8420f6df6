package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// initProducerID allocates an ID for an idempotent producer, or forwards the request of a
// transactional producer to the transaction coordinator. An idempotent producer that already has an
// ID gets a new ID instead of an epoch bump. The two are equivalent, as both restart at sequence 0.
func initProducerID(ctx context.Context, c *conn, req *kmsg.InitProducerIDRequest) kmsg.Response {
	resp := kmsg.NewPtrInitProducerIDResponse()
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	if req.TransactionalID != nil {
		if err := c.authorizeTransaction(ctx, req.TransactionalID); err != nil {
			resp.ErrorCode = int16(c.code(err))
			return resp
		}
		return c.forwardToTxnCoordinator(ctx, req)
	}
	id, err := int64(-1), c.authorizeProduce(ctx)
	if err == nil {
		id, err = c.server.backend.NewProducerID(ctx)
	}
	if err != nil {
		resp.ErrorCode = int16(c.code(err))
		return resp
	}
	resp.ProducerID, resp.ProducerEpoch = id, 0
	return resp
}

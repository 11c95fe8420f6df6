package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// unregisterBroker removes a node that has no replicas (KIP-500, KIP-631). It is served only in a
// cluster.
func unregisterBroker(ctx context.Context, c *conn, req *kmsg.UnregisterBrokerRequest) kmsg.Response {
	resp := kmsg.NewPtrUnregisterBrokerResponse()
	err := c.authorizeNodes(ctx)
	if err == nil {
		err = c.server.backend.Membership().Remove(ctx, req.BrokerID)
	}
	resp.ErrorCode, resp.ErrorMessage = c.describe(err)
	return resp
}

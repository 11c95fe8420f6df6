package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// pollErasure serves a DescribeProducers request that has the field of package eraseapi. The response names any topic, so
// it needs the ACL of a cluster's administrator.
func (c *conn) pollErasure(ctx context.Context, id []byte) (kmsg.Response, error) {
	if err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter)); err != nil {
		return nil, err
	}
	if len(id) == 0 || len(id) > eraseapi.IDBytesMax {
		return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "id of the erasure must have 1 to %d bytes", eraseapi.IDBytesMax)
	}
	nodes, err := c.server.backend.PollErasure(ctx, string(id))
	if err != nil {
		return nil, err
	}
	return eraseapi.Response(nodes)
}

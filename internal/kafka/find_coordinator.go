package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// Coordinator types. Type 2, the share coordinator, is used only between Kafka's brokers.
const (
	coordinatorGroup       = 0
	coordinatorTransaction = 1
)

// findCoordinator returns the coordinators of groups and transactional IDs.
func findCoordinator(ctx context.Context, c *conn, req *kmsg.FindCoordinatorRequest) kmsg.Response {
	resp := kmsg.NewPtrFindCoordinatorResponse()
	if req.Version < 4 {
		req.CoordinatorKeys = []string{req.CoordinatorKey}
	}
	var denied denials
	switch req.CoordinatorType {
	case coordinatorGroup:
		denied = c.authorizeEach(ctx, len(req.CoordinatorKeys), func(i int) access.Action { return access.OnGroup(kmsg.ACLOperationDescribe, req.CoordinatorKeys[i]) })
	case coordinatorTransaction:
		denied = c.authorizeEach(ctx, len(req.CoordinatorKeys), func(i int) access.Action {
			return access.OnTransactionalID(kmsg.ACLOperationDescribe, req.CoordinatorKeys[i])
		})
	}
	if req.Version < 4 {
		n, err := c.coordinator(ctx, req.CoordinatorType, req.CoordinatorKey, denied.of(0))
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		resp.NodeID, resp.Host, resp.Port = n.ID, n.Host, n.Port
		return resp
	}
	seen := make(map[string]struct{}, len(req.CoordinatorKeys))
	for i, key := range req.CoordinatorKeys {
		if !first(seen, key) {
			continue
		}
		n, err := c.coordinator(ctx, req.CoordinatorType, key, denied.of(i))
		o := kmsg.NewFindCoordinatorResponseCoordinator()
		o.Key, o.NodeID, o.Host, o.Port = key, n.ID, n.Host, n.Port
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		resp.Coordinators = append(resp.Coordinators, o)
	}
	return resp
}

// coordinator returns the coordinator for key, with the address at which the client reaches it, or
// NoNode on error. denied is the authorization error for key, if any.
func (c *conn) coordinator(ctx context.Context, kind int8, key string, denied error) (kafkatype.Node, error) {
	none := kafkatype.Node{ID: kafkatype.NoNode, Port: -1}
	if denied != nil {
		return none, denied
	}
	var id int32
	var err error
	switch transactions := c.server.backend.Transactions(); {
	case kind == coordinatorGroup:
		id, err = c.server.backend.Coordinator(ctx, key)
	case kind != coordinatorTransaction:
		err = kafkatype.Errorf(kafkatype.InvalidRequest, "unsupported coordinator type: only groups and transactions are supported")
	case transactions == nil:
		err = errNoTransactions
	default:
		id, err = transactions.CoordinatorOf(ctx, key)
	}
	if err != nil {
		return none, err
	}
	cluster := c.server.backend.Cluster()
	n := cluster.Node(id)
	if n == nil { // the node just went down, and another will take over
		return none, kafkatype.ErrCoordinatorNotAvailable
	}
	found := *n
	found.Host, found.Port = c.endpoint(n)
	return found, nil
}

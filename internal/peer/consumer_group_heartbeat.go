package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// ConsumerGroupHeartbeat sends a member's heartbeat to its coordinator (KIP-848). The error is an
// *Error or an error from Call.Wait.
func (p *Pool) ConsumerGroupHeartbeat(ctx context.Context, id base.NodeID, req *kmsg.ConsumerGroupHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	group := req.Group
	answer, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	resp := answer.(*kmsg.ConsumerGroupHeartbeatResponse)
	if err := (responseErrors{id, kmsg.ConsumerGroupHeartbeat}).group(group, resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	return resp, nil
}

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
	resp, err := do[*kmsg.ConsumerGroupHeartbeatResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	if err := (responseErrors{id, kmsg.ConsumerGroupHeartbeat}).group(group, resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	return resp, nil
}

// ConsumerGroupDescribe describes a KIP-848 group. A rejection is an *Error.
func (p *Pool) ConsumerGroupDescribe(ctx context.Context, id base.NodeID, group string) (*kmsg.ConsumerGroupDescribeResponseGroup, error) {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{group}
	resp, err := do[*kmsg.ConsumerGroupDescribeResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.ConsumerGroupDescribe}
	if len(resp.Groups) != 1 || resp.Groups[0].Group != group {
		return nil, from.missingGroup(group)
	}
	g := &resp.Groups[0]
	return g, from.group(group, g.ErrorCode, g.ErrorMessage)
}

// DescribeGroup describes a group that uses the classic protocol. A rejection is an *Error.
func (p *Pool) DescribeGroup(ctx context.Context, id base.NodeID, group string) (*kmsg.DescribeGroupsResponseGroup, error) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{group}
	resp, err := do[*kmsg.DescribeGroupsResponse](ctx, p, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.DescribeGroups}
	if len(resp.Groups) != 1 || resp.Groups[0].Group != group {
		return nil, from.missingGroup(group)
	}
	g := &resp.Groups[0]
	return g, from.group(group, g.ErrorCode, g.ErrorMessage)
}

// DeleteGroup deletes an empty group. A rejection is an *Error.
func (p *Pool) DeleteGroup(ctx context.Context, id base.NodeID, group string) error {
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = []string{group}
	resp, err := do[*kmsg.DeleteGroupsResponse](ctx, p, id, req)
	if err != nil {
		return err
	}
	from := responseErrors{id, kmsg.DeleteGroups}
	if len(resp.Groups) != 1 || resp.Groups[0].Group != group {
		return from.missingGroup(group)
	}
	return from.group(group, resp.Groups[0].ErrorCode, nil)
}

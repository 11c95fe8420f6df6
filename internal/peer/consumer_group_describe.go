package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// ConsumerGroup is a coordinator's description of a KIP-848 group.
type ConsumerGroup struct {
	kmsg.ConsumerGroupDescribeResponseGroup
	Err error // an *Error
}

// ConsumerGroupDescribe describes KIP-848 groups. The results are in the order of groups.
func (p *Pool) ConsumerGroupDescribe(ctx context.Context, id base.NodeID, groups ...string) ([]ConsumerGroup, error) {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = groups
	return requestGroups(ctx, p, id, req, groups, func(from responseErrors, resp kmsg.Response) (out []groupResult[ConsumerGroup], err error) {
		for _, g := range resp.(*kmsg.ConsumerGroupDescribeResponse).Groups {
			out = append(out, groupResult[ConsumerGroup]{g.Group, ConsumerGroup{g, from.group(g.Group, g.ErrorCode, g.ErrorMessage)}})
		}
		return out, nil
	})
}

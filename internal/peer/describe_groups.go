package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// ClassicGroup is a coordinator's description of a group that uses the classic protocol.
type ClassicGroup struct {
	kmsg.DescribeGroupsResponseGroup
	Err error // an *Error
}

// DescribeGroups describes groups that use the classic protocol. The results are in the order of
// groups.
func (p *Pool) DescribeGroups(ctx context.Context, id base.NodeID, groups ...string) ([]ClassicGroup, error) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = groups
	return requestGroups(ctx, p, id, req, groups, func(from responseErrors, resp kmsg.Response) (out []groupResult[ClassicGroup], err error) {
		for _, g := range resp.(*kmsg.DescribeGroupsResponse).Groups {
			out = append(out, groupResult[ClassicGroup]{g.Group, ClassicGroup{g, from.group(g.Group, g.ErrorCode, g.ErrorMessage)}})
		}
		return out, nil
	})
}

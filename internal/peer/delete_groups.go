package peer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// DeleteGroups deletes empty groups. It returns an *Error or nil for each group, in the order of
// groups.
func (p *Pool) DeleteGroups(ctx context.Context, id base.NodeID, groups ...string) ([]error, error) {
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = groups
	return requestGroups(ctx, p, id, req, groups, func(from responseErrors, resp kmsg.Response) (out []groupResult[error], err error) {
		for _, g := range resp.(*kmsg.DeleteGroupsResponse).Groups {
			out = append(out, groupResult[error]{g.Group, from.group(g.Group, g.ErrorCode, nil)})
		}
		return out, nil
	})
}

package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// deleteACLs deletes the stored ACLs that match the filters and returns them.
func deleteACLs(ctx context.Context, c *conn, req *kmsg.DeleteACLsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteACLsResponse()
	resp.Results = make([]kmsg.DeleteACLsResponseResult, len(req.Filters))
	denied := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter))
	if denied == nil {
		denied = c.checkACLsMutable(&req.UnknownTags)
	}
	var filters []access.Filter
	var of []int // request index of each element of filters
	for i := range req.Filters {
		r := &req.Filters[i]
		f := access.Filter{Type: r.ResourceType, Pattern: r.ResourcePatternType, Name: r.ResourceName,
			Principal: r.Principal, Host: r.Host, Operation: r.Operation, Permission: r.PermissionType}
		err := denied
		if err == nil {
			err = checkFilter(&f)
		}
		resp.Results[i].ErrorCode, resp.Results[i].ErrorMessage = c.describe(err)
		if err == nil {
			filters, of = append(filters, f), append(of, i)
		}
	}
	if len(filters) == 0 {
		return resp
	}
	for j, d := range c.server.backend.Book().DeleteRules(ctx, filters) {
		o := &resp.Results[of[j]]
		o.ErrorCode, o.ErrorMessage = c.describe(d.Err)
		for i := range d.Rules {
			r := &d.Rules[i]
			m := kmsg.NewDeleteACLsResponseResultMatchingACL()
			m.ResourceType, m.ResourcePatternType, m.ResourceName = r.Type, r.Pattern, r.Name
			m.Principal, m.Host, m.Operation, m.PermissionType = r.Principal(), r.Host, r.Operation, r.Permission()
			o.MatchingACLs = append(o.MatchingACLs, m)
		}
	}
	return resp
}

package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// describeACLs lists the ACLs in effect. Without Options.Access it lists the stored ACLs, but only
// to leat's tools.
func describeACLs(ctx context.Context, c *conn, req *kmsg.DescribeACLsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeACLsResponse()
	f := access.Filter{Type: req.ResourceType, Pattern: req.ResourcePatternType, Name: req.ResourceName,
		Principal: req.Principal, Host: req.Host, Operation: req.Operation, Permission: req.PermissionType}
	rules := c.server.rules()
	err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribe))
	if err == nil {
		err = c.checkACLsReadable(&req.UnknownTags)
	}
	if err == nil {
		err = checkFilter(&f)
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	list := rules.Select(&f)
	for i := range list { // the list is grouped by resource
		r := &list[i]
		if i == 0 || list[i-1].Resource != r.Resource {
			o := kmsg.NewDescribeACLsResponseResource()
			o.ResourceType, o.ResourcePatternType, o.ResourceName = r.Type, r.Pattern, r.Name
			resp.Resources = append(resp.Resources, o)
		}
		o := &resp.Resources[len(resp.Resources)-1]
		a := kmsg.NewDescribeACLsResponseResourceACL()
		a.Principal, a.Host, a.Operation, a.PermissionType = r.Principal(), r.Host, r.Operation, r.Permission()
		o.ACLs = append(o.ACLs, a)
	}
	return resp
}

// checkACLsReadable returns SECURITY_DISABLED if there are no ACLs to describe to a request.
func (c *conn) checkACLsReadable(tags *kmsg.Tags) error {
	if p := c.server.opts.Access; p != nil && p.Allow != nil {
		return errorf(SecurityDisabled, "ACLs are not in use: this listener is authorized by an application callback")
	}
	return c.securityDisabled(tags)
}

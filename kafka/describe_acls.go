package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
)

// describeACLs lists the rules that decide. Without Options.Access it lists the stored ones to leat's tools.
func describeACLs(ctx context.Context, c *conn, req *kmsg.DescribeACLsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeACLsResponse()
	f := access.Filter{Type: req.ResourceType, Pattern: req.ResourcePatternType, Name: req.ResourceName,
		Principal: req.Principal, Host: req.Host, Operation: req.Operation, Permission: req.PermissionType}
	rules := c.server.rules()
	err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribe))
	if err == nil {
		err = c.noRules(&req.UnknownTags)
	}
	if err == nil {
		err = checkFilter(&f)
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	list := rules.Select(&f)
	for i := range list { // those about one resource follow each other
		r := &list[i]
		if i == 0 || list[i-1].Resource != r.Resource {
			o := kmsg.NewDescribeACLsResponseResource()
			o.ResourceType, o.ResourcePatternType, o.ResourceName = r.Type, r.Pattern, r.Name
			resp.Resources = append(resp.Resources, o)
		}
		o := &resp.Resources[len(resp.Resources)-1]
		a := kmsg.NewDescribeACLsResponseResourceACL()
		a.Principal, a.Host, a.Operation, a.PermissionType = r.Principal(), r.Host, r.Operation, permission(r)
		o.ACLs = append(o.ACLs, a)
	}
	return resp
}

// noRules returns SECURITY_DISABLED if there are no rules to describe to a request.
func (c *conn) noRules(tags *kmsg.Tags) error {
	if p := c.server.opts.Access; p != nil && p.Allow != nil {
		return refuse(SecurityDisabled, "there are no ACLs here: a function of the program that serves this listener decides who may do what")
	}
	return c.securityDisabled(tags)
}

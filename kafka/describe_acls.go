package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// describeACLs tells the rules that decide, or without Options.Access those that are stored.
func describeACLs(ctx context.Context, c *conn, req *kmsg.DescribeACLsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeACLsResponse()
	f := access.Filter{Type: req.ResourceType, Pattern: req.ResourcePatternType, Name: req.ResourceName,
		Principal: req.Principal, Host: req.Host, Operation: req.Operation, Permission: req.PermissionType}
	rules := c.server.rules()
	err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribe))
	if err == nil {
		err = c.noSecurity(rules, &f)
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

// noSecurity returns what Kafka says without an authorizer, if there is nothing to tell of.
// Consoles ask for all ACLs to learn whether there can be any. Who asks about one resource is
// answered, with none: kafka-acls does so before it makes the first one, which is to work before
// Options.Access is set.
func (c *conn) noSecurity(rules *access.Rules, f *access.Filter) error {
	switch p := c.server.opts.Access; {
	case p == nil && f.Name == nil && len(rules.All()) == 0:
		return refuse(SecurityDisabled, "there are no ACLs here: who can connect may do everything")
	case p != nil && p.Allow != nil:
		return refuse(SecurityDisabled, "there are no ACLs here: a function of the program that serves this listener decides who may do what")
	}
	return nil
}

package kafka

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
)

// securityDisabled returns Kafka's error for an ACL request to a broker without an authorizer. tags
// are the request's tagged fields, with which leat's own tools can manage the stored ACLs before
// they are enforced.
func (c *conn) securityDisabled(tags *kmsg.Tags) error {
	if c.server.opts.Access != nil || wire.AsksStoredACLs(tags) {
		return nil
	}
	return kafkatype.Errorf(kafkatype.SecurityDisabled, "no authorizer is configured: ACLs are not enforced, and every client has full access")
}

// checkACLsMutable returns an error if a request cannot change the listener's ACLs.
func (c *conn) checkACLsMutable(tags *kmsg.Tags) error {
	switch p := c.server.opts.Access; {
	case p == nil:
		return c.securityDisabled(tags)
	case p.Allow != nil:
		return kafkatype.Errorf(kafkatype.PolicyViolation, "ACLs cannot be changed: this listener is authorized by an application callback")
	case p.Rules != nil:
		return kafkatype.Errorf(kafkatype.PolicyViolation, "ACLs cannot be changed by clients: they are fixed in this listener's configuration")
	}
	return nil
}

// ruleOf converts and validates an ACL of a CreateACLs request.
func ruleOf(a *kmsg.CreateACLsRequestCreation) (access.Rule, error) {
	if a.PermissionType != kmsg.ACLPermissionTypeAllow && a.PermissionType != kmsg.ACLPermissionTypeDeny {
		return access.Rule{}, kafkatype.Errorf(kafkatype.InvalidRequest, "invalid permission type %d: an ACL must allow or deny", a.PermissionType)
	}
	r := access.Rule{Resource: access.Resource{Type: a.ResourceType, Pattern: a.ResourcePatternType, Name: a.ResourceName},
		Host: a.Host, Operation: a.Operation, Deny: a.PermissionType == kmsg.ACLPermissionTypeDeny}
	r.SetPrincipal(a.Principal)
	validate := r.ValidateStorable
	if r.Deny { // one that matches no client would leave open what it seems to close
		validate = r.Validate
	}
	if err := validate(); err != nil {
		return r, kafkatype.Errorf(kafkatype.InvalidRequest, "%v", err)
	}
	return r, nil
}

// ruleError attaches a Kafka error code to an error from access.Book.
func ruleError(err error) error {
	if full := (*access.TooManyRulesError)(nil); errors.As(err, &full) {
		return kafkatype.Errorf(kafkatype.PolicyViolation, "%v", err)
	}
	return err
}

// checkFilter rejects a filter with enum values that only later Kafka versions define.
func checkFilter(f *access.Filter) error {
	switch {
	case f.Type != kmsg.ACLResourceTypeAny && access.TypeText(f.Type) == "":
		return kafkatype.Errorf(kafkatype.InvalidRequest, "unsupported ACL resource type %d", f.Type)
	case f.Pattern < kmsg.ACLResourcePatternTypeAny || f.Pattern > kmsg.ACLResourcePatternTypePrefixed:
		return kafkatype.Errorf(kafkatype.InvalidRequest, "unknown pattern type %d", f.Pattern)
	case f.Operation != kmsg.ACLOperationAny && !access.IsOperation(f.Operation):
		return kafkatype.Errorf(kafkatype.InvalidRequest, "unknown operation %d", f.Operation)
	case f.Permission < kmsg.ACLPermissionTypeAny || f.Permission > kmsg.ACLPermissionTypeAllow:
		return kafkatype.Errorf(kafkatype.InvalidRequest, "unknown permission type %d", f.Permission)
	}
	return nil
}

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
		return kafkatype.Errorf(kafkatype.SecurityDisabled, "ACLs are not in use: this listener is authorized by an application callback")
	}
	return c.securityDisabled(tags)
}

// createACLs stores ACLs. Creating an existing ACL is a no-op.
func createACLs(ctx context.Context, c *conn, req *kmsg.CreateACLsRequest) kmsg.Response {
	resp := kmsg.NewPtrCreateACLsResponse()
	errs := make([]error, len(req.Creations))
	denied := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter))
	if denied == nil {
		denied = c.checkACLsMutable(&req.UnknownTags)
	}
	var rules []access.Rule
	var of []int // request index of each element of rules
	for i := range req.Creations {
		r, err := ruleOf(&req.Creations[i])
		if denied != nil {
			err = denied
		}
		errs[i] = err
		if err == nil {
			rules, of = append(rules, r), append(of, i)
		}
	}
	if len(rules) > 0 {
		var suspicion error // why the first suspicious stored ACL is probably a mistake
		for j, err := range c.server.backend.Book().AddRules(ctx, rules) {
			errs[of[j]] = ruleError(err)
			if err == nil && suspicion == nil {
				suspicion = rules[j].Validate()
			}
		}
		if suspicion != nil {
			c.server.opts.Logger.Warn("kafka: stored an ACL that may never match a client", "user", clip(c.currentIdentity().User), "reason", suspicion)
		}
	}
	for _, err := range errs {
		o := kmsg.NewCreateACLsResponseResult()
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		resp.Results = append(resp.Results, o)
	}
	return resp
}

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

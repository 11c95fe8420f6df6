package kafka

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/wire"
)

// securityDisabled returns Kafka's error for an ACL request to a broker without an authorizer. tags
// are the request's tagged fields, with which leat's own tools can manage the stored ACLs before
// they are enforced.
func (c *conn) securityDisabled(tags *kmsg.Tags) error {
	if c.server.opts.Access != nil || wire.AsksStoredACLs(tags) {
		return nil
	}
	return errorf(SecurityDisabled, "no authorizer is configured: ACLs are not enforced, and every client has full access")
}

// checkACLsMutable returns an error if a request cannot change the listener's ACLs.
func (c *conn) checkACLsMutable(tags *kmsg.Tags) error {
	switch p := c.server.opts.Access; {
	case p == nil:
		return c.securityDisabled(tags)
	case p.Allow != nil:
		return errorf(PolicyViolation, "ACLs cannot be changed: this listener is authorized by an application callback")
	case p.Rules != nil:
		return errorf(PolicyViolation, "ACLs cannot be changed by clients: they are fixed in this listener's configuration")
	}
	return nil
}

// ruleOf converts and validates an ACL of a CreateACLs request.
func ruleOf(a *kmsg.CreateACLsRequestCreation) (access.Rule, error) {
	if a.PermissionType != kmsg.ACLPermissionTypeAllow && a.PermissionType != kmsg.ACLPermissionTypeDeny {
		return access.Rule{}, errorf(InvalidRequest, "invalid permission type %d: an ACL must allow or deny", a.PermissionType)
	}
	r := access.Rule{Resource: access.Resource{Type: a.ResourceType, Pattern: a.ResourcePatternType, Name: a.ResourceName},
		Host: a.Host, Operation: a.Operation, Deny: a.PermissionType == kmsg.ACLPermissionTypeDeny}
	r.SetPrincipal(a.Principal)
	if err := r.ValidateStorable(); err != nil {
		return r, errorf(InvalidRequest, "%v", err)
	}
	return r, nil
}

// ruleError attaches a Kafka error code to an error from access.Book.
func ruleError(err error) error {
	if full := (*access.TooManyRulesError)(nil); errors.As(err, &full) {
		return errorf(PolicyViolation, "%v", err)
	}
	return err
}

// checkFilter rejects a filter with enum values that only later Kafka versions define.
func checkFilter(f *access.Filter) error {
	switch {
	case f.Type != kmsg.ACLResourceTypeAny && access.TypeText(f.Type) == "":
		return errorf(InvalidRequest, "unsupported ACL resource type %d", f.Type)
	case f.Pattern < kmsg.ACLResourcePatternTypeAny || f.Pattern > kmsg.ACLResourcePatternTypePrefixed:
		return errorf(InvalidRequest, "unknown pattern type %d", f.Pattern)
	case f.Operation != kmsg.ACLOperationAny && !access.IsOperation(f.Operation):
		return errorf(InvalidRequest, "unknown operation %d", f.Operation)
	case f.Permission < kmsg.ACLPermissionTypeAny || f.Permission > kmsg.ACLPermissionTypeAllow:
		return errorf(InvalidRequest, "unknown permission type %d", f.Permission)
	}
	return nil
}

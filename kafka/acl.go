package kafka

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/wire"
)

// securityDisabled returns Kafka's error for an ACL request to a broker without an authorizer, given the
// request's tagged fields. leat's own tools may work with the stored ACLs before they are enforced.
func (c *conn) securityDisabled(tags *kmsg.Tags) error {
	if c.server.opts.Access != nil || wire.AsksStoredACLs(tags) {
		return nil
	}
	return refuse(SecurityDisabled, "no authorizer is configured: ACLs are not enforced, and every client may do everything")
}

// fixedRules returns why a request cannot change the rules that decide here, or nil if it can.
func (c *conn) fixedRules(tags *kmsg.Tags) error {
	switch p := c.server.opts.Access; {
	case p == nil:
		return c.securityDisabled(tags)
	case p.Allow != nil:
		return refuse(PolicyViolation, "there are no ACLs to change: a function of the program that serves this listener decides who may do what")
	case p.Rules != nil:
		return refuse(PolicyViolation, "the ACLs of this listener are fixed where it is configured, and cannot be changed by clients")
	}
	return nil
}

// ruleOf reads an ACL that is to be created.
func ruleOf(a *kmsg.CreateACLsRequestCreation) (access.Rule, error) {
	if a.PermissionType != kmsg.ACLPermissionTypeAllow && a.PermissionType != kmsg.ACLPermissionTypeDeny {
		return access.Rule{}, refuse(InvalidRequest, "an ACL allows or denies; there is no permission type %d", a.PermissionType)
	}
	r := access.Rule{Resource: access.Resource{Type: a.ResourceType, Pattern: a.ResourcePatternType, Name: a.ResourceName},
		Host: a.Host, Operation: a.Operation, Deny: a.PermissionType == kmsg.ACLPermissionTypeDeny}
	r.SetPrincipal(a.Principal)
	if err := r.ValidateStorable(); err != nil {
		return r, refuse(InvalidRequest, "%v", err)
	}
	return r, nil
}

// ruleError gives an error of the Book's a code.
func ruleError(err error) error {
	if full := (*access.TooManyRulesError)(nil); errors.As(err, &full) {
		return refuse(PolicyViolation, "%v", err)
	}
	return err
}

// checkFilter refuses a filter with something that only a later version of Kafka knows.
func checkFilter(f *access.Filter) error {
	switch {
	case f.Type != kmsg.ACLResourceTypeAny && access.TypeText(f.Type) == "":
		return refuse(InvalidRequest, "there are no ACLs for resources of type %d", f.Type)
	case f.Pattern < kmsg.ACLResourcePatternTypeAny || f.Pattern > kmsg.ACLResourcePatternTypePrefixed:
		return refuse(InvalidRequest, "there is no pattern type %d", f.Pattern)
	case f.Operation != kmsg.ACLOperationAny && !access.IsOperation(f.Operation):
		return refuse(InvalidRequest, "there is no operation %d", f.Operation)
	case f.Permission < kmsg.ACLPermissionTypeAny || f.Permission > kmsg.ACLPermissionTypeAllow:
		return refuse(InvalidRequest, "there is no permission type %d", f.Permission)
	}
	return nil
}

// permission is Kafka's type of what a rule does.
func permission(r *access.Rule) kmsg.ACLPermissionType {
	if r.Deny {
		return kmsg.ACLPermissionTypeDeny
	}
	return kmsg.ACLPermissionTypeAllow
}

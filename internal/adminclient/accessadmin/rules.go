package accessadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// AnyRule returns a filter that matches all ACLs.
func AnyRule() *kmsg.DescribeACLsRequest {
	f := kmsg.NewPtrDescribeACLsRequest()
	f.ResourceType, f.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	f.Operation, f.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	return f
}

// RulesFor returns a filter for the ACLs that apply to one resource.
func RulesFor(kind kmsg.ACLResourceType, name string) *kmsg.DescribeACLsRequest {
	f := AnyRule()
	f.ResourceType, f.ResourceName, f.ResourcePatternType = kind, &name, kmsg.ACLResourcePatternTypeMatch
	return f
}

// EnforcementWarning returns a warning unless the brokers enforce the ACLs that they store. A leat
// broker without an authorizer serves Rules, AddRules and DeleteRules, so that ACLs can be
// prepared.
func EnforcementWarning(ctx context.Context, c *kgo.Client) string {
	resp, err := RulesFor(kmsg.ACLResourceTypeCluster, access.ClusterName).RequestWith(ctx, c)
	if err == nil {
		err = errortext.OfCode(resp.ErrorCode, resp.ErrorMessage)
	}
	switch {
	case err == nil, errors.Is(err, kerr.ClusterAuthorizationFailed):
		return ""
	case errors.Is(err, kerr.SecurityDisabled):
		return `ACLs are stored but not enforced: every client has full access until the brokers run with access control ("leat serve --admin")`
	}
	return fmt.Sprintf("cannot tell whether ACLs are enforced: %v", err)
}

// Rules returns the ACLs that match filter, sorted.
func Rules(ctx context.Context, c *kgo.Client, filter *kmsg.DescribeACLsRequest) ([]access.Rule, error) {
	wire.AskStoredACLs(&filter.UnknownTags)
	resp, err := filter.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := errortext.OfCode(resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, fmt.Errorf("describing ACLs: %w", err)
	}
	var rules []access.Rule
	for _, r := range resp.Resources {
		for _, l := range r.ACLs {
			on := access.Resource{Type: r.ResourceType, Pattern: r.ResourcePatternType, Name: r.ResourceName}
			rules = append(rules, ruleFromACL(on, l.Principal, l.Host, l.Operation, l.PermissionType))
		}
	}
	slices.SortFunc(rules, func(a, b access.Rule) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), strings.Compare(a.Name, b.Name), cmp.Compare(a.Pattern, b.Pattern),
			strings.Compare(a.User, b.User), cmp.Compare(a.Operation, b.Operation), strings.Compare(a.Host, b.Host))
	})
	return rules, nil
}

// ruleFromACL converts the fields of a Kafka ACL to a Rule.
func ruleFromACL(on access.Resource, principal, host string, op kmsg.ACLOperation, permission kmsg.ACLPermissionType) access.Rule {
	r := access.Rule{Resource: on, Host: host, Operation: op, Deny: permission == kmsg.ACLPermissionTypeDeny}
	r.SetPrincipal(principal)
	return r
}

// AddRules creates ACLs. errs has one entry for each, nil on success.
func AddRules(ctx context.Context, c *kgo.Client, rules ...access.Rule) (errs []error, err error) {
	req := kmsg.NewPtrCreateACLsRequest()
	wire.AskStoredACLs(&req.UnknownTags)
	for i := range rules {
		r := &rules[i]
		k := kmsg.NewCreateACLsRequestCreation()
		k.ResourceType, k.ResourcePatternType, k.ResourceName = r.Type, r.Pattern, r.Name
		k.Principal, k.Host, k.Operation, k.PermissionType = r.Principal(), r.Host, r.Operation, r.Permission()
		req.Creations = append(req.Creations, k)
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(resp.Results) != len(rules) {
		return nil, fmt.Errorf("the broker returned results for %d of %d ACLs", len(resp.Results), len(rules))
	}
	for _, r := range resp.Results {
		errs = append(errs, errortext.OfCode(r.ErrorCode, r.ErrorMessage))
	}
	return errs, nil
}

// OneRule returns a filter that matches exactly r.
func OneRule(r *access.Rule) kmsg.DeleteACLsRequestFilter {
	f := kmsg.NewDeleteACLsRequestFilter()
	f.ResourceType, f.ResourcePatternType, f.ResourceName = r.Type, r.Pattern, &r.Name
	f.Principal, f.Host, f.Operation, f.PermissionType = kmsg.StringPtr(r.Principal()), &r.Host, r.Operation, r.Permission()
	return f
}

// DeleteRules deletes the ACLs that match filters. It returns the deleted ACLs even if others
// failed.
func DeleteRules(ctx context.Context, c *kgo.Client, filters ...kmsg.DeleteACLsRequestFilter) (deleted []access.Rule, err error) {
	req := kmsg.NewPtrDeleteACLsRequest()
	wire.AskStoredACLs(&req.UnknownTags)
	req.Filters = filters
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	var errs []error
	if len(resp.Results) != len(filters) {
		errs = append(errs, fmt.Errorf("the broker returned results for %d of %d filters", len(resp.Results), len(filters)))
	}
	for _, r := range resp.Results {
		if err := errortext.OfCode(r.ErrorCode, r.ErrorMessage); err != nil {
			errs = append(errs, fmt.Errorf("deleting ACLs: %w", err))
		}
		for _, m := range r.MatchingACLs {
			on := access.Resource{Type: m.ResourceType, Pattern: m.ResourcePatternType, Name: m.ResourceName}
			rule := ruleFromACL(on, m.Principal, m.Host, m.Operation, m.PermissionType)
			if err := errortext.OfCode(m.ErrorCode, m.ErrorMessage); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", FormatRule(&rule), err))
				continue
			}
			deleted = append(deleted, rule)
		}
	}
	return deleted, errors.Join(errs...)
}

// FormatRule describes an ACL in words: "ada may read topic:orders".
func FormatRule(r *access.Rule) string {
	user, verb := r.User, "may"
	if user == access.AnyUser {
		user = "everybody"
	}
	if r.Deny {
		verb = "may not"
	}
	s := fmt.Sprintf("%s %s %s %s", user, verb, access.OperationText(r.Operation), r.Resource)
	if r.Host != access.AnyHost {
		s += " from " + r.Host
	}
	return s
}

// Explain describes the ACL that produced a decision.
func Explain(d access.Decision) string {
	if d.Rule == nil {
		return "no ACL allows it"
	}
	return FormatRule(d.Rule)
}

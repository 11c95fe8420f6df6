package access

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Filter selects ACLs like Kafka's AclBindingFilter. A nil or ANY field matches everything.
type Filter struct {
	Type kmsg.ACLResourceType
	// Pattern selects how Name is matched. LITERAL and PREFIXED match ACLs of that pattern type,
	// ANY matches both, and MATCH matches all ACLs that apply to a resource of that name.
	Pattern    kmsg.ACLResourcePatternType
	Name       *string
	Principal  *string // including the "User:" prefix
	Host       *string
	Operation  kmsg.ACLOperation
	Permission kmsg.ACLPermissionType
}

// Matches reports whether the filter matches an ACL.
func (f *Filter) Matches(r *Rule) bool {
	return f.matchesResource(r.Resource) &&
		(f.Principal == nil || *f.Principal == r.Principal()) &&
		(f.Host == nil || sameHost(*f.Host, r.Host)) &&
		(f.Operation == kmsg.ACLOperationAny || f.Operation == r.Operation) &&
		(f.Permission == kmsg.ACLPermissionTypeAny || f.Permission == r.Permission())
}

func (f *Filter) matchesResource(r Resource) bool {
	if f.Type != kmsg.ACLResourceTypeAny && f.Type != r.Type {
		return false
	}
	literal := r.Pattern == kmsg.ACLResourcePatternTypeLiteral
	switch f.Pattern {
	case kmsg.ACLResourcePatternTypeAny:
	case kmsg.ACLResourcePatternTypeMatch:
		return f.Name == nil || *f.Name == r.Name || r.all() || !literal && strings.HasPrefix(*f.Name, r.Name)
	default:
		if f.Pattern != r.Pattern {
			return false
		}
	}
	return f.Name == nil || *f.Name == r.Name
}

func sameHost(a, b string) bool {
	if a == b {
		return true
	}
	addr := hostAddr(a)
	return addr.IsValid() && addr == hostAddr(b)
}

// Select returns the ACLs that match a filter, sorted.
func (r *Rules) Select(f *Filter) (list []Rule) {
	r.segments(f, func(s *segment) {
		for i := range s.rules {
			if f.Matches(&s.rules[i]) {
				list = append(list, s.rules[i])
			}
		}
	})
	return sortRules(list)
}

// segments calls visit for each segment whose resource matches the filter. A filter with a resource
// name uses the index; any other filter scans all resources.
func (r *Rules) segments(f *Filter, visit func(*segment)) {
	if r == nil {
		return
	}
	each := func(list []segment) {
		for i := range list {
			if f.matchesResource(list[i].rules[0].Resource) {
				visit(&list[i])
			}
		}
	}
	for i := range r.types {
		t := &r.types[i]
		each(t.every)
		if f.Name != nil {
			each(t.literal.get(*f.Name))
			t.prefixesOf(*f.Name, each)
			continue
		}
		for _, list := range t.literal.all {
			each(list)
		}
		for _, list := range t.prefixed.all {
			each(list)
		}
	}
}

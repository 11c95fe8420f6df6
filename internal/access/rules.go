package access

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Rules is an immutable set of ACLs, indexed for fast authorization. Sets share unchanged segments.
// A nil *Rules is empty.
type Rules struct {
	types [len(typeTexts)]rulesOfType
}

// rulesOfType holds the ACLs of one resource type.
type rulesOfType struct {
	every    []segment               // wildcard ACLs
	literal  trie[string, []segment] // by name
	prefixed trie[string, []segment] // by prefix
	lengths  []prefixLength          // distinct prefix lengths, ascending
}

// prefixLength counts the prefixes of one length.
type prefixLength struct{ bytes, prefixes int }

// segment is a non-empty set of ACLs on one resource that are stored together.
type segment struct {
	number int     // see storedSegment
	rules  []Rule  // sorted, without duplicates
	from   []hosts // parallel to rules
}

// hosts is the parsed host of an ACL.
type hosts struct {
	any  bool
	addr netip.Addr
}

// Decision is the result of authorizing an action.
type Decision struct {
	Allowed bool
	// Rule is the deciding ACL, or nil if no ACL allows or denies the action. It must not be
	// modified.
	Rule *Rule
	// Unnamed is true if the resource has no ACL for any principal.
	Unnamed bool
}

// NewRules returns a set of ACLs, which must pass ValidateStorable.
func NewRules(list []Rule) *Rules {
	byResource := make(map[Resource][]Rule)
	for _, rule := range list {
		byResource[rule.Resource] = append(byResource[rule.Resource], rule)
	}
	r := new(Rules)
	for about, rules := range byResource {
		r = r.with(about, mainSegment, rules)
	}
	return r
}

// sortRules sorts rules in place and removes duplicates.
func sortRules(rules []Rule) []Rule {
	slices.SortFunc(rules, func(a, b Rule) int { return a.compare(&b) })
	return slices.Compact(rules)
}

func (r *Rule) compare(other *Rule) int {
	first := func(yes bool) int {
		if yes {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(r.Type, other.Type), cmp.Compare(r.Name, other.Name), cmp.Compare(r.Pattern, other.Pattern),
		cmp.Compare(r.User, other.User), cmp.Compare(first(r.Deny), first(other.Deny)), cmp.Compare(r.Operation, other.Operation),
		cmp.Compare(r.Host, other.Host), cmp.Compare(first(r.NotUser), first(other.NotUser)))
}

// with returns a copy of the set with one segment of a resource replaced by rules. It retains the
// slice.
func (r *Rules) with(about Resource, number int, rules []Rule) *Rules {
	if TypeText(about.Type) == "" {
		return r
	}
	replace := func(old []segment) []segment {
		list := slices.DeleteFunc(slices.Clone(old), func(s segment) bool { return s.number == number })
		if len(rules) == 0 {
			return list
		}
		s := segment{number: number, rules: sortRules(rules)}
		for _, rule := range s.rules {
			s.from = append(s.from, hosts{any: rule.Host == AnyHost, addr: hostAddr(rule.Host)})
		}
		return append(list, s)
	}
	next := *r
	switch t := &next.types[about.Type]; {
	case about.all():
		t.every = replace(t.every)
	case about.Pattern == kmsg.ACLResourcePatternTypeLiteral:
		list := replace(t.literal.get(about.Name))
		t.literal = t.literal.with(about.Name, list, len(list) > 0)
	default:
		old := t.prefixed.get(about.Name)
		list := replace(old)
		t.prefixed = t.prefixed.with(about.Name, list, len(list) > 0)
		t.countPrefix(len(about.Name), min(len(list), 1)-min(len(old), 1))
	}
	return &next
}

// countPrefix adds to the number of prefixes of a length, in a copy of t.lengths.
func (t *rulesOfType) countPrefix(bytes, added int) {
	if added == 0 {
		return
	}
	t.lengths = slices.Clone(t.lengths)
	i, found := slices.BinarySearchFunc(t.lengths, bytes, func(l prefixLength, bytes int) int { return cmp.Compare(l.bytes, bytes) })
	if !found {
		t.lengths = slices.Insert(t.lengths, i, prefixLength{bytes: bytes})
	}
	t.lengths[i].prefixes += added
	if t.lengths[i].prefixes == 0 {
		t.lengths = slices.Delete(t.lengths, i, i+1)
	}
}

// prefixesOf calls visit with the segments of each prefix of a name.
func (t *rulesOfType) prefixesOf(name string, visit func([]segment)) {
	for _, l := range t.lengths {
		if l.bytes > len(name) {
			break
		}
		visit(t.prefixed.get(name[:l.bytes]))
	}
}

// All returns the ACLs, sorted, in a new slice.
func (r *Rules) All() []Rule {
	return r.Select(&Filter{Type: kmsg.ACLResourceTypeAny, Pattern: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, Permission: kmsg.ACLPermissionTypeAny})
}

// Decide authorizes an action like Kafka's StandardAuthorizer: the action is allowed if an ACL
// allows it and no ACL denies it. Reading an internal topic may need more; see decideInternal.
func (r *Rules) Decide(user, host string, a Action) Decision {
	d := r.decide(user, host, a)
	if each, ok := a.Reveals(); ok && r != nil && (d.Allowed || d.Unnamed) {
		return r.decideInternal(user, host, a.Name, each, d)
	}
	return d
}

func (r *Rules) decide(user, host string, a Action) Decision {
	if r == nil || TypeText(a.Type) == "" {
		return Decision{Unnamed: true}
	}
	t := &r.types[a.Type]
	q := evaluation{user: user, host: host, op: a.Operation}
	q.evaluate(t.every)
	q.evaluate(t.literal.get(a.Name))
	t.prefixesOf(a.Name, q.evaluate)
	if q.deny != nil {
		return Decision{Rule: q.deny}
	}
	return Decision{Allowed: q.allow != nil, Rule: q.allow, Unnamed: !q.named}
}

// evaluation is an authorization in progress.
type evaluation struct {
	user, host string
	op         kmsg.ACLOperation

	addr        netip.Addr // host, parsed on first use
	parsed      bool
	named       bool  // the resource has at least one ACL
	deny, allow *Rule // the first matching ACL of each kind
}

// evaluate applies the ACLs of a resource.
func (q *evaluation) evaluate(segments []segment) {
	for i := 0; i < len(segments) && q.deny == nil; i++ {
		q.named = true
		q.evaluateUser(q.user, &segments[i])
		if q.user != AnyUser {
			q.evaluateUser(AnyUser, &segments[i])
		}
	}
}

func (q *evaluation) evaluateUser(user string, s *segment) {
	first, _ := slices.BinarySearchFunc(s.rules, user, func(r Rule, user string) int { return cmp.Compare(r.User, user) })
	for i := first; i < len(s.rules) && s.rules[i].User == user; i++ {
		r := &s.rules[i]
		switch {
		case r.NotUser:
		case r.Deny && r.Operation != q.op && r.Operation != kmsg.ACLOperationAll:
		case !r.Deny && (q.allow != nil || !implies(r.Operation, q.op)):
		case !q.matchesHost(&s.from[i]) && (r.Host != q.host || q.host == ""): // as in Kafka, any other host is compared as text
		case r.Deny:
			q.deny = r
			return
		default:
			q.allow = r
		}
	}
}

// matchesHost reports whether an ACL's host matches the client's.
func (q *evaluation) matchesHost(h *hosts) bool {
	if h.any {
		return true
	}
	if !q.parsed {
		a, _ := netip.ParseAddr(q.host) // a non-IP host, such as a Unix socket, matches no address
		q.addr, q.parsed = a.WithZone("").Unmap(), true
	}
	return q.addr.IsValid() && q.addr == h.addr
}

// DecideAny decides whether a user may perform an operation on at least one resource of a type
// (KIP-679): whether some allow ACL is not entirely overridden by a deny ACL.
func (r *Rules) DecideAny(user, host string, op kmsg.ACLOperation, kind kmsg.ACLResourceType) Decision {
	if r == nil || TypeText(kind) == "" {
		return Decision{Unnamed: true}
	}
	t := &r.types[kind]
	every := evaluation{user: user, host: host, op: op}
	every.evaluate(t.every)
	if every.deny != nil {
		return Decision{Rule: every.deny}
	}
	d := Decision{Allowed: every.allow != nil, Rule: every.allow, Unnamed: !every.named}
	for _, named := range []*trie[string, []segment]{&t.literal, &t.prefixed} {
		for name, at := range named.all {
			if d.Allowed {
				return d
			}
			one := evaluation{user: user, host: host, op: op}
			one.evaluate(at)
			t.prefixesOf(name, one.evaluate)
			d.Allowed, d.Rule = one.deny == nil && one.allow != nil, one.allow
		}
	}
	if !d.Allowed {
		d.Rule = nil
	}
	return d
}

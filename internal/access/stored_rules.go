package access

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/raftmeta"
)

// ACLs are stored by resource, in segments. Each segment is a raftmeta.ResourceRules with one
// config per ACL. Resource types, pattern types and operations use Kafka's numbers.
//
//	2/3/orders: allow/8/*/bob = ""          a literal topic; describe, from any host
//	            deny/2/10.0.0.1/bob = ""    all operations, from one host
//	x7/2/3/orders: allow/3/10.0.0.0%2F8/Group%3Aops = ""
//
// Every build reads the main segment. An ACL that earlier builds would misread, or that does not
// fit in the main segment, goes to the extension segment that its hash selects, with its host and
// its whole principal escaped. Builds before raftmeta.MetadataV4 ignore extension segments.

const (
	mainSegment       = 0
	extensionSegments = 32 // numbered from 1
	extensionPrefix   = "x"

	// segmentRulesMax and segmentBytesMax are a cluster's limits for the configs of one resource.
	segmentRulesMax = 1000
	segmentBytesMax = 1 << 20
)

// MetadataVersion returns the metadata version that a cluster needs to store configs of a resource.
func MetadataVersion(r raftmeta.Resource) raftmeta.MetadataVersion {
	if r.Kind == raftmeta.ResourceRules && strings.HasPrefix(r.Name, extensionPrefix) {
		return raftmeta.MetadataV4
	}
	return raftmeta.MetadataV2
}

// storedSegment identifies a segment.
type storedSegment struct {
	about  Resource
	number int
}

func (s storedSegment) resource() raftmeta.Resource {
	name := fmt.Sprintf("%d/%d/%s", s.about.Type, s.about.Pattern, s.about.Name)
	if s.number != mainSegment {
		name = fmt.Sprintf("%s%d/%s", extensionPrefix, s.number, name)
	}
	return raftmeta.Resource{Kind: raftmeta.ResourceRules, Name: name}
}

// parseSegment parses the name of a raftmeta.ResourceRules. ok is false for a name from a later
// version of leat, such as one with an unknown resource type.
func parseSegment(name string) (s storedSegment, ok bool) {
	rest, extension := strings.CutPrefix(name, extensionPrefix)
	number := func(bits int) int {
		var text string
		text, rest, _ = strings.Cut(rest, "/")
		n, _ := strconv.ParseInt(text, 10, bits) // the round-trip comparison below detects parse errors
		return int(n)
	}
	if extension {
		s.number = number(16)
	}
	s.about.Type, s.about.Pattern = kmsg.ACLResourceType(number(8)), kmsg.ACLResourcePatternType(number(8))
	s.about.Name = rest
	return s, s.about.validate() == nil && s.resource().Name == name
}

// fitsMain reports whether every build reads the rule correctly from a main segment.
func (r *Rule) fitsMain() bool {
	return r.Validate() == nil && r.Operation != operationTwoPhaseCommit && (r.Type != cluster.Type || r.Resource == cluster)
}

// extension returns the extension segment that a rule belongs to.
func (r *Rule) extension() storedSegment {
	return storedSegment{r.Resource, 1 + int(crc32.ChecksumIEEE([]byte(r.config(true)))%extensionSegments)}
}

const storedAllow, storedDeny = "allow", "deny"

// config returns the config name that encodes the ACL in a main or an extension segment.
func (r *Rule) config(extension bool) string {
	permission, host, user := storedAllow, r.Host, r.User
	if r.Deny {
		permission = storedDeny
	}
	if extension {
		host, user = url.QueryEscape(host), url.QueryEscape(r.Principal())
	}
	return fmt.Sprintf("%s/%d/%s/%s", permission, r.Operation, host, user)
}

// rule decodes a config name and fails closed on an unreadable ACL from a later version: an allow
// ACL is ignored (ok is false), and any other ACL denies everything on the resource.
func (s storedSegment) rule(config string) (r Rule, ok bool) {
	permission, rest, _ := strings.Cut(config, "/")
	operation, rest, _ := strings.Cut(rest, "/")
	host, user, _ := strings.Cut(rest, "/")
	op, err := strconv.ParseInt(operation, 10, 8)
	r = Rule{Resource: s.about, User: user, Host: host, Operation: kmsg.ACLOperation(op), Deny: permission != storedAllow}
	if s.number == mainSegment {
		ok = r.fitsMain()
	} else {
		principal, principalErr := url.QueryUnescape(user)
		r.SetPrincipal(principal)
		host, hostErr := url.QueryUnescape(host)
		r.Host = host
		ok = principalErr == nil && hostErr == nil && r.ValidateStorable() == nil
	}
	if ok && err == nil && (permission == storedAllow || permission == storedDeny) {
		return r, true
	}
	return Rule{Resource: s.about, User: AnyUser, Host: AnyHost, Operation: kmsg.ACLOperationAll, Deny: true}, r.Deny
}

// withStored returns the rules with those of one stored segment replaced.
func (r *Rules) withStored(name string, configs map[string]string) *Rules {
	s, ok := parseSegment(name)
	if !ok {
		return r
	}
	rules := make([]Rule, 0, len(configs))
	for config := range configs {
		if rule, ok := s.rule(config); ok {
			rules = append(rules, rule)
		}
	}
	return r.with(s.about, s.number, rules)
}

// segmentBatch groups indexes by segment, and keeps the order in which the segments first occur.
type segmentBatch struct {
	order   []storedSegment
	indexes map[storedSegment][]int
}

func (b *segmentBatch) add(s storedSegment, i int) {
	if b.indexes == nil {
		b.indexes = make(map[storedSegment][]int)
	}
	if b.indexes[s] == nil {
		b.order = append(b.order, s)
	}
	b.indexes[s] = append(b.indexes[s], i)
}

// AddRules stores ACLs and returns once they are durable, with one possibly nil error per ACL.
// Adding an existing ACL is a no-op. The ACLs of one segment are stored atomically.
func (b *Book) AddRules(ctx context.Context, rules []Rule) []error {
	errs := make([]error, len(rules))
	var main, extensions segmentBatch
	for i := range rules {
		r := &rules[i]
		errs[i] = r.ValidateStorable()
		if errs[i] != nil {
			continue
		}
		if _, there := b.store.Configured(r.extension().resource())[r.config(true)]; there || !r.fitsMain() {
			extensions.add(r.extension(), i)
		} else {
			main.add(storedSegment{r.Resource, mainSegment}, i)
		}
	}
	add := func(batch *segmentBatch) []int {
		overflow := make([][]int, len(batch.order))
		fanout.Each(len(batch.order), func(k int) {
			overflow[k] = b.addToSegment(ctx, batch.order[k], rules, batch.indexes[batch.order[k]], errs)
		})
		return slices.Concat(overflow...)
	}
	for _, i := range add(&main) {
		extensions.add(rules[i].extension(), i)
	}
	for _, i := range add(&extensions) {
		errs[i] = &TooManyRulesError{rules[i].extension().about}
	}
	return errs
}

// addToSegment stores the rules at the given indexes in a segment, and returns the indexes of those for
// which it has no capacity. If the store fails, it sets errs at the indexes instead.
func (b *Book) addToSegment(ctx context.Context, s storedSegment, rules []Rule, indexes []int, errs []error) (overflow []int) {
	err := b.store.AlterConfigured(ctx, s.resource(), func(now map[string]string) (map[string]string, error) {
		overflow = nil
		next, bytes := make(map[string]string, len(now)+1), 0
		for config, value := range now {
			next[config] = value
			bytes += len(config) + len(value)
		}
		for _, i := range indexes {
			config := rules[i].config(s.number != mainSegment)
			switch _, there := next[config]; {
			case there:
			case len(next) >= segmentRulesMax || bytes+len(config) > segmentBytesMax:
				overflow = append(overflow, i)
			default:
				next[config] = ""
				bytes += len(config)
			}
		}
		return next, nil
	})
	if err == nil {
		return overflow
	}
	for _, i := range indexes {
		errs[i] = err
	}
	return nil
}

// TooManyRulesError rejects an ACL whose segments are full, which takes about 30,000 ACLs on one
// resource.
type TooManyRulesError struct{ Resource Resource }

// Error returns a message that suggests how to reduce the number of ACLs.
func (e *TooManyRulesError) Error() string {
	return fmt.Sprintf("%s has too many ACLs: consolidate them with a name prefix, the operation all, or %s",
		e.Resource, Principal(AnyUser))
}

// Deleted is the result of one filter of DeleteRules.
type Deleted struct {
	Rules []Rule // the matching ACLs that were deleted
	Err   error  // failure for one resource; ACLs of other resources may have been deleted
}

// DeleteRules deletes the ACLs that match any of the filters. It returns once the deletion is
// durable, with one result per filter.
func (b *Book) DeleteRules(ctx context.Context, filters []Filter) []Deleted {
	deleted := make([]Deleted, len(filters))
	stored := b.refresh().rules
	var batch segmentBatch // the filters that match ACLs of each segment
	for i := range filters {
		stored.segments(&filters[i], func(s *segment) {
			if slices.ContainsFunc(s.rules, func(r Rule) bool { return filters[i].Matches(&r) }) {
				batch.add(storedSegment{s.rules[0].Resource, s.number}, i)
			}
		})
	}
	var mu sync.Mutex // guards deleted
	fanout.Each(len(batch.order), func(k int) {
		s := batch.order[k]
		by := batch.indexes[s]
		picked := make(map[int][]Rule)
		err := b.store.AlterConfigured(ctx, s.resource(), func(now map[string]string) (map[string]string, error) {
			clear(picked)
			next := maps.Clone(now)
			for config := range now {
				r, ok := s.rule(config)
				for _, i := range by {
					if ok && filters[i].Matches(&r) {
						picked[i] = append(picked[i], r)
						delete(next, config)
					}
				}
			}
			return next, nil
		})
		mu.Lock()
		defer mu.Unlock()
		for _, i := range by {
			if err != nil {
				deleted[i].Err = err
			} else {
				deleted[i].Rules = append(deleted[i].Rules, picked[i]...)
			}
		}
	})
	for i := range deleted {
		deleted[i].Rules = sortRules(deleted[i].Rules)
	}
	return deleted
}

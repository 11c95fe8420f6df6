package access_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/accesstest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/raftmeta"
)

func rule(t testing.TB, resource, user, operation string) access.Rule {
	about, err := access.ParseResource(resource)
	require.NoError(t, err)
	op, err := access.ParseOperation(operation)
	require.NoError(t, err)
	return access.Rule{Resource: about, User: user, Host: access.AnyHost, Operation: op}
}

func texts(rules []access.Rule) (list []string) {
	for _, r := range rules {
		list = append(list, r.String())
	}
	return list
}

func noErrors(t *testing.T, errs []error) {
	t.Helper()
	for _, err := range errs {
		require.NoError(t, err)
	}
}

// Stored ACLs round-trip, including unusual user and group names, and are visible to another cache
// over the same store.
func TestRulesAreStored(t *testing.T) {
	s := new(accesstest.Store)
	b := access.NewBook(s)
	require.Empty(t, b.Rules().All())
	rules := []access.Rule{rule(t, "topic:orders", "CN=a/b, O=\"x\"", "read"), rule(t, "topic:orders-*", "bob", "write"),
		rule(t, `group:1/2/a b\*`, access.AnyUser, "all"), rule(t, "cluster", "bob", "alter-configs"), rule(t, "topic:orders", "bob", "read")}
	rules[1].Deny, rules[4].Host = true, "::1"
	changed := b.Changed()
	noErrors(t, b.AddRules(t.Context(), rules))
	<-changed
	require.ElementsMatch(t, rules, b.Rules().All())
	require.ElementsMatch(t, rules, access.NewBook(s).Rules().All())

	changed = b.Changed()
	noErrors(t, b.AddRules(t.Context(), rules[:2])) // already stored
	select {
	case <-changed:
		t.Error("unexpected write to the store")
	default:
	}
	require.Len(t, b.Rules().All(), len(rules))
}

func TestAddRulesRejectsInvalid(t *testing.T) {
	testenv.Sequential(t)
	b := access.NewBook(new(accesstest.Store))
	errs := b.AddRules(t.Context(), []access.Rule{rule(t, "topic:a", "ann", "read"), {}, rule(t, "topic:b", "ann", "read")})
	require.NoError(t, errs[0])
	require.Error(t, errs[1])
	require.NoError(t, errs[2])
	require.Len(t, b.Rules().All(), 2)

	var many []access.Rule
	for i := range 34_000 {
		many = append(many, rule(t, "topic:a", fmt.Sprint("user-", i), "read"))
	}
	errs = b.AddRules(t.Context(), many)
	noErrors(t, errs[:30_000])
	var full *access.TooManyRulesError
	require.ErrorAs(t, errs[len(errs)-1], &full)
	require.ErrorContains(t, full, "topic:a has too many ACLs")
	noErrors(t, b.AddRules(t.Context(), many[990:1010])) // already stored
	for _, i := range []int{7, 20_000} {
		deleted := b.DeleteRules(t.Context(), []access.Filter{filter(func(f *access.Filter) { f.Principal = new(many[i].Principal()) })})
		require.Equal(t, many[i:i+1], deleted[0].Rules)
	}
}

// Every ACL that Kafka stores round-trips. ACLs that an earlier build would misread are in segments
// that it ignores, and that require a metadata version unknown to it.
func TestRulesRoundTripLikeKafka(t *testing.T) {
	s := new(accesstest.Store)
	var rules []access.Rule
	for _, resource := range []string{"topic:a", "transactional-id:a*", "cluster", "cluster:kafka-cluster*"} {
		for _, principal := range []string{"User:ann", "User:", "Group:ops", ":", "User:Group:ops", "User:a/b%2F+ \xff", "User:" + strings.Repeat("x", 2000)} {
			for _, host := range []string{"*", "::1", "", "localhost", "10.0.0.0/8", "fe80::1%eth0"} {
				for _, operation := range []string{"read", "TwoPhaseCommit"} {
					r := rule(t, resource, "", operation)
					r.SetPrincipal(principal)
					require.Equal(t, principal, r.Principal())
					r.Host, r.Deny = host, len(rules)%3 == 0
					rules = append(rules, r)
				}
			}
		}
	}
	noErrors(t, access.NewBook(s).AddRules(t.Context(), rules))
	b := access.NewBook(s)
	require.Equal(t, access.NewRules(rules).All(), b.Rules().All())
	require.Len(t, b.Rules().All(), len(rules))
	for r, configs := range s.ConfigSet().ChangesSince(raftmeta.ConfigSet{}) {
		for config := range configs {
			if access.MetadataVersion(r) < raftmeta.MetadataV4 {
				require.Regexp(t, `^(2/3/a|5/4/a|4/3/kafka-cluster) (allow|deny)/3/(\*|::1)/(ann|Group:ops)$`, r.Name+" "+config)
			}
		}
	}
	require.Len(t, b.DeleteRules(t.Context(), []access.Filter{filter(nil)})[0].Rules, len(rules))
	require.Zero(t, s.ConfigSet().Len())
}

// No segment exceeds what package raftmeta accepts for a resource.
func TestRulesFitACluster(t *testing.T) {
	testenv.Sequential(t)
	s := new(accesstest.Store)
	var many []access.Rule
	for i := range 1500 {
		r := rule(t, "group:a", fmt.Sprintf("%0900d", i), "describe-configs")
		r.Host = "ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255"
		if i >= 1100 {
			r.User = strings.Repeat("/", 30_000) + fmt.Sprint(i) // three times as long when escaped
		}
		many = append(many, r)
	}
	errs := access.NewBook(s).AddRules(t.Context(), many)
	noErrors(t, errs[:1100])
	require.ErrorAs(t, errors.Join(errs...), new(*access.TooManyRulesError))
	for _, configs := range s.ConfigSet().ChangesSince(raftmeta.ConfigSet{}) {
		bytes := 0
		for name := range configs {
			bytes += len(name)
		}
		require.LessOrEqual(t, len(configs), 1000)
		require.LessOrEqual(t, bytes, 1<<20)
	}
}

// An unreadable ACL from a later version of leat grants no access.
func TestRulesFromLaterVersionFailClosed(t *testing.T) {
	s := new(accesstest.Store)
	store := func(resource, config string) {
		require.NoError(t, s.AlterConfigured(t.Context(), raftmeta.Resource{Kind: raftmeta.ResourceRules, Name: resource},
			func(map[string]string) (map[string]string, error) { return map[string]string{config: ""}, nil }))
	}
	store("2/3/a", "allow/99/*/ann")
	store("2/3/b", "deny/3/10.0.0.0-8/ann")
	store("2/3/c", "perhaps/3/*/ann")
	store("99/3/d", "allow/3/*/ann")
	store("what", "allow/3/*/ann")
	b := access.NewBook(s)
	require.Equal(t, []string{"deny User:* all on topic:b", "deny User:* all on topic:c"}, texts(b.Rules().All()))
	deleted := b.DeleteRules(t.Context(), []access.Filter{filter(nil)})
	require.Len(t, deleted[0].Rules, 2)
	require.Empty(t, b.Rules().All())
}

func filter(set func(f *access.Filter)) access.Filter {
	f := access.Filter{Type: kmsg.ACLResourceTypeAny, Pattern: kmsg.ACLResourcePatternTypeAny, Operation: kmsg.ACLOperationAny, Permission: kmsg.ACLPermissionTypeAny}
	if set != nil {
		set(&f)
	}
	return f
}

func TestFilters(t *testing.T) {
	var rules []access.Rule
	for _, resource := range []string{"topic:orders", "topic:ord*", "topic:other", "topic:*", "group:orders", "cluster"} {
		rules = append(rules, rule(t, resource, "ann", "read"))
	}
	rules[2].Host, rules[2].Deny, rules[2].User, rules[2].Operation = "0:0:0:0:0:0:0:1", true, "bob", kmsg.ACLOperationAll
	all := access.NewRules(rules)
	topic := kmsg.ACLResourceTypeTopic
	for name, c := range map[string]struct {
		set  func(f *access.Filter)
		want []int
	}{
		"all":             {nil, []int{0, 1, 2, 3, 4, 5}},
		"a type":          {func(f *access.Filter) { f.Type = topic }, []int{0, 1, 2, 3}},
		"a name":          {func(f *access.Filter) { f.Name = new("orders") }, []int{0, 4}},
		"a prefix's name": {func(f *access.Filter) { f.Name = new("ord") }, []int{1}},
		"literal":         {func(f *access.Filter) { f.Type, f.Pattern = topic, kmsg.ACLResourcePatternTypeLiteral }, []int{0, 2, 3}},
		"that for all":    {func(f *access.Filter) { f.Pattern, f.Name = kmsg.ACLResourcePatternTypeLiteral, new("*") }, []int{3}},
		"prefixed":        {func(f *access.Filter) { f.Pattern = kmsg.ACLResourcePatternTypePrefixed }, []int{1}},
		"not prefixed":    {func(f *access.Filter) { f.Pattern, f.Name = kmsg.ACLResourcePatternTypePrefixed, new("orders") }, nil},
		"ACLs that match a resource": {func(f *access.Filter) {
			f.Type, f.Pattern, f.Name = topic, kmsg.ACLResourcePatternTypeMatch, new("orders")
		}, []int{0, 1, 3}},
		"applies to any": {func(f *access.Filter) { f.Type, f.Pattern = topic, kmsg.ACLResourcePatternTypeMatch }, []int{0, 1, 2, 3}},
		"a user":         {func(f *access.Filter) { f.Principal = new("User:bob") }, []int{2}},
		"no principal":   {func(f *access.Filter) { f.Principal = new("bob") }, nil},
		"a host":         {func(f *access.Filter) { f.Host = new("::1") }, []int{2}},
		"any host":       {func(f *access.Filter) { f.Host = new("*") }, []int{0, 1, 3, 4, 5}},
		"an operation":   {func(f *access.Filter) { f.Operation = kmsg.ACLOperationAll }, []int{2}},
		"denials":        {func(f *access.Filter) { f.Permission = kmsg.ACLPermissionTypeDeny }, []int{2}},
		"permissions":    {func(f *access.Filter) { f.Type, f.Permission = topic, kmsg.ACLPermissionTypeAllow }, []int{0, 1, 3}},
	} {
		var want []string
		for _, i := range c.want {
			want = append(want, rules[i].String())
		}
		f := filter(c.set)
		require.ElementsMatch(t, want, texts(all.Select(&f)), name)
	}
}

// After random additions and deletions, exactly the undeleted ACLs remain. Each filter's result
// lists its matches, even if other filters match them too.
func TestDeleteRulesModel(t *testing.T) {
	for seed := range uint64(100) {
		rnd := rand.New(rand.NewPCG(seed, 3))
		b := access.NewBook(new(accesstest.Store))
		have := make(map[access.Rule]bool)
		one := func() access.Rule {
			r := rule(t, []string{"topic:a", "topic:a*", "group:a", "topic:*"}[rnd.IntN(4)], []string{"ann", "bob"}[rnd.IntN(2)], []string{"read", "write"}[rnd.IntN(2)])
			r.Deny = rnd.IntN(2) == 0
			return r
		}
		for range 20 {
			add := []access.Rule{one(), one(), one()}
			noErrors(t, b.AddRules(t.Context(), add))
			for _, r := range add {
				have[r] = true
			}
			filters := []access.Filter{filter(func(f *access.Filter) { f.Name = new(one().Name); f.Operation = one().Operation }),
				filter(func(f *access.Filter) { f.Type = one().Type; f.Principal = new(access.Principal(one().User)) })}
			deleted := b.DeleteRules(t.Context(), filters)
			gone := make(map[access.Rule]bool)
			for i := range filters {
				require.NoError(t, deleted[i].Err)
				var want []access.Rule
				for r := range have {
					if filters[i].Matches(&r) {
						want = append(want, r)
						gone[r] = true
					}
				}
				require.ElementsMatch(t, want, deleted[i].Rules, "seed %d", seed)
			}
			for r := range gone {
				delete(have, r)
			}
			var left []access.Rule
			for r := range have {
				left = append(left, r)
			}
			require.ElementsMatch(t, left, b.Rules().All(), "seed %d", seed)
		}
	}
}

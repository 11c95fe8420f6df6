package access

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// naive is the reference authorizer, a linear scan of the ACLs.
func naive(rules []Rule, user, host string, a Action) Decision {
	d := Decision{Unnamed: true}
	for i := range rules {
		r := &rules[i]
		about := r.Name == a.Name || r.Name == "*"
		if r.Pattern == prefixed {
			about = strings.HasPrefix(a.Name, r.Name)
		}
		if r.Type != a.Type || !about {
			continue
		}
		d.Unnamed = false
		if p := r.Principal(); p != "User:"+user && p != "User:*" || r.Host != "*" && r.Host != host {
			continue
		}
		ops := []kmsg.ACLOperation{r.Operation}
		if !r.Deny {
			switch r.Operation {
			case kmsg.ACLOperationRead, kmsg.ACLOperationWrite, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter:
				ops = append(ops, kmsg.ACLOperationDescribe)
			case kmsg.ACLOperationAlterConfigs:
				ops = append(ops, kmsg.ACLOperationDescribeConfigs)
			}
		}
		if r.Operation != kmsg.ACLOperationAll && !slices.Contains(ops, a.Operation) {
			continue
		}
		if r.Deny {
			return Decision{Rule: r}
		}
		d.Allowed = true
	}
	return d
}

// pick chooses from a few values, so that ACLs and actions often match.
func pick[T any](rnd *rand.Rand, of ...T) T { return of[rnd.IntN(len(of))] }

func randomRule(rnd *rand.Rand) Rule {
	r := Rule{Resource: Resource{pick(rnd, onTopic, onGroup), pick(rnd, literal, prefixed), pick(rnd, "a", "ab", "abc", "b", "ba", "*")},
		User: pick(rnd, "ann", "bob", "*"), Host: pick(rnd, "*", "*", "10.0.0.1", "::1"), Operation: kmsg.ACLOperation(2 + rnd.IntN(11)), Deny: rnd.IntN(4) == 0}
	switch rnd.IntN(16) { // ACLs that Kafka stores but never matches
	case 0:
		r.SetPrincipal(pick(rnd, "Group:ann", "Group:*", "user:ann", "User:"))
	case 1:
		r.Host = pick(rnd, "localhost", "10.0.0.0/8", "")
	}
	return r
}

// For random ACL sets, Decide agrees with naive and returns an ACL that justifies the decision.
func TestDecideModel(t *testing.T) {
	var allowed, denied, unnamed int
	for seed := range uint64(400) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		var list []Rule
		for range rnd.IntN(12) {
			list = append(list, randomRule(rnd))
		}
		rules := NewRules(list)
		for range 200 {
			a := Action{kmsg.ACLOperation(3 + rnd.IntN(10)), pick(rnd, onTopic, onGroup), pick(rnd, "", "a", "ab", "abc", "abcd", "b", "c", "*")}
			user, host := pick(rnd, "ann", "bob", "Group:ann"), pick(rnd, "10.0.0.1", "::1", "10.0.0.2")
			want, got := naive(list, user, host, a), rules.Decide(user, host, a)
			same := want.Allowed == got.Allowed && want.Unnamed == got.Unnamed && (want.Allowed || want.Rule != nil) == (got.Rule != nil)
			if got.Rule != nil { // that ACL alone gives the same decision
				alone := naive([]Rule{*got.Rule}, user, host, a)
				same = same && got.Allowed == alone.Allowed && got.Allowed == (alone.Rule == nil)
			}
			if !same {
				t.Fatalf("seed %d: %s from %s, %+v by %v: %+v, not %+v", seed, user, host, a, list, got, want)
			}
			switch {
			case got.Allowed:
				allowed++
			case got.Rule != nil:
				denied++
			case got.Unnamed:
				unnamed++
			}
		}
	}
	for what, n := range map[string]int{"allowed": allowed, "denied": denied, "unnamed": unnamed} {
		require.Greater(t, n, 500, what)
	}
}

// DecideAny allows an operation if and only if Decide allows it on some resource.
func TestDecideAnyModel(t *testing.T) {
	names := []string{"a", "ab", "abc", "b", "ba", "*", "ax", "abx", "abcx", "bx", "bax", "*x", "other"}
	yes, no := 0, 0
	for seed := range uint64(2000) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		var list []Rule
		for range rnd.IntN(6) {
			list = append(list, randomRule(rnd))
		}
		any := NewRules(list).DecideAny("ann", "::1", kmsg.ACLOperationWrite, onTopic)
		want := slices.ContainsFunc(names, func(name string) bool {
			return naive(list, "ann", "::1", Action{kmsg.ACLOperationWrite, onTopic, name}).Allowed
		})
		require.Equal(t, want, any.Allowed, "seed %d: %v", seed, list)
		if want {
			yes++
		} else {
			no++
		}
	}
	require.Greater(t, yes, 100)
	require.Greater(t, no, 100)
}

func TestDecideHosts(t *testing.T) {
	rule := func(host string, deny bool) *Rules {
		return NewRules([]Rule{{Resource{onTopic, literal, "t"}, "ann", host, kmsg.ACLOperationRead, deny, false}})
	}
	read := OnTopic(kmsg.ACLOperationRead, "t")
	for host, client := range map[string]string{"::1": "::1", "0:0:0:0:0:0:0:1": "::1", "10.0.0.1": "::ffff:10.0.0.1", "fe80::1": "fe80::1%eth0"} {
		require.True(t, rule(host, false).Decide("ann", client, read).Allowed, host)
	}
	require.False(t, rule("::1", false).Decide("ann", "@", read).Allowed, "a socket without an address")
	require.False(t, rule("no address", false).Decide("ann", "::1", read).Allowed)
	require.Nil(t, rule("no address", true).Decide("ann", "::1", read).Rule)
	require.True(t, rule("fe80::1%eth0", false).Decide("ann", "fe80::1%eth0", read).Allowed)
}

func TestNoRules(t *testing.T) {
	for _, r := range []*Rules{nil, {}, NewRules(nil)} {
		require.Equal(t, Decision{Unnamed: true}, r.Decide("ann", "::1", OnCluster(kmsg.ACLOperationAlter)))
		require.Equal(t, Decision{Unnamed: true}, r.DecideAny("ann", "::1", kmsg.ACLOperationWrite, onTopic))
		require.Equal(t, Decision{Unnamed: true}, r.Decide("ann", "::1", Action{Type: 100}))
		require.Empty(t, r.All())
		require.Empty(t, r.Select(&Filter{}))
	}
}

// Decide does not allocate, regardless of the number of ACLs.
func TestDecideDoesNotAllocate(t *testing.T) {
	var list []Rule
	for i := range 1000 {
		list = append(list, Rule{Resource{onTopic, pick(rand.New(rand.NewPCG(1, uint64(i))), literal, prefixed), fmt.Sprint("orders-", i)}, "ann", "10.0.0.1", kmsg.ACLOperationRead, false, false})
	}
	rules := NewRules(list)
	name := "orders-999"
	require.Zero(t, testing.AllocsPerRun(100, func() {
		if !rules.Decide("ann", "10.0.0.1", OnTopic(kmsg.ACLOperationDescribe, name)).Allowed {
			t.Error("refused")
		}
		if rules.Decide("bob", "10.0.0.1", OnTopic(kmsg.ACLOperationDescribe, name)).Allowed {
			t.Error("allowed")
		}
	}))
}

func BenchmarkDecide(b *testing.B) {
	var list []Rule
	for i := range 1000 {
		list = append(list, Rule{Resource{onTopic, literal, fmt.Sprint("orders-", i)}, "ann", AnyHost, kmsg.ACLOperationRead, false, false},
			Rule{Resource{onTopic, prefixed, fmt.Sprint("bills-", i)}, "ann", AnyHost, kmsg.ACLOperationRead, false, false})
	}
	rules := NewRules(list)
	b.ReportAllocs()
	for b.Loop() {
		rules.Decide("ann", "10.0.0.1", OnTopic(kmsg.ACLOperationRead, "orders-500"))
	}
}

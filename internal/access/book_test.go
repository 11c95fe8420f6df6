package access_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/accesstest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/raftmeta"
)

// A cache that follows random changes equals one built from scratch, and the ACL sets that it
// returned earlier do not change.
func TestBookFollowsChanges(t *testing.T) {
	testenv.Sequential(t)
	quotas := func(b *access.Book) map[access.QuotaEntity]access.Limits {
		all := make(map[access.QuotaEntity]access.Limits)
		for e, limits := range b.Quotas().All {
			all[e] = limits
		}
		return all
	}
	for seed := range uint64(5) {
		rnd := rand.New(rand.NewPCG(seed, 21))
		s := new(accesstest.Store)
		b := access.NewBook(s)
		users := make(map[string]bool)
		for step := range 1500 {
			n, add := rnd.IntN(120), rnd.IntN(1000) > step*2/3 // the sets grow, and then shrink
			name := fmt.Sprint("n", n)
			before := b.Rules()
			decided := before.Decide("ann", "::1", access.OnTopic(kmsg.ACLOperationRead, name))
			switch r := rule(t, "topic:"+name+[]string{"", "*"}[rnd.IntN(2)], "ann", "read"); rnd.IntN(3) {
			case 0:
				require.NoError(t, b.AlterUser(t.Context(), name, func(now access.UserKeys) (access.UserKeys, error) {
					if users[name] = add; !add {
						return nil, nil
					}
					return now.With("A", access.Keys{Salt: []byte{1}, Iterations: 1 + step, Stored: []byte{2}, Server: []byte{3}}), nil
				}))
				require.Same(t, before, b.Rules(), "decisions that connections have cached stay valid")
			case 1:
				var limit *float64
				if add {
					limit = new(float64(1 + step))
				}
				e := access.QuotaEntity{User: access.QuotaName{Name: name}}
				require.NoError(t, b.AlterQuotas(t.Context(), e, map[access.QuotaKey]*float64{access.ProducerBytes: limit}))
				_, has := b.Quotas().Of(access.ProducerBytes, name, "")
				require.Equal(t, add, has)
			case 2:
				if add {
					noErrors(t, b.AddRules(t.Context(), []access.Rule{r}))
				} else {
					require.NoError(t, b.DeleteRules(t.Context(), []access.Filter{filter(func(f *access.Filter) { f.Name = &name })})[0].Err)
				}
			}
			require.Equal(t, users[name], b.User(name) != nil)
			require.Equal(t, decided, before.Decide("ann", "::1", access.OnTopic(kmsg.ACLOperationRead, name)))
			if step%50 != 0 {
				continue
			}
			fresh := access.NewBook(s)
			require.Equal(t, fresh.Users(), b.Users())
			require.Equal(t, quotas(fresh), quotas(b))
			require.Equal(t, fresh.Rules().All(), b.Rules().All())
			require.Len(t, b.Users(), len(s.ConfigSet().Names(raftmeta.ResourceUser)))
			require.Len(t, b.Rules().All(), len(s.ConfigSet().Names(raftmeta.ResourceRules)))
			for n := range 120 {
				read := access.OnTopic(kmsg.ACLOperationRead, fmt.Sprint("n", n))
				require.Equal(t, fresh.Rules().Decide("ann", "::1", read), b.Rules().Decide("ann", "::1", read))
			}
		}
	}
}

// FuzzStoredRule parses arbitrary stored segments. Every ACL that it parses must survive a round
// trip.
func FuzzStoredRule(f *testing.F) {
	f.Add("2/3/orders", "allow/8/*/bob")
	f.Add("x7/2/3/orders", "deny/3/10.0.0.0%2F8/Group%3Aops")
	f.Fuzz(func(t *testing.T, name, config string) {
		s := new(accesstest.Store)
		require.NoError(t, s.AlterConfigured(t.Context(), raftmeta.Resource{Kind: raftmeta.ResourceRules, Name: name},
			func(map[string]string) (map[string]string, error) { return map[string]string{config: ""}, nil }))
		rules := access.NewBook(s).Rules().All()
		again := access.NewBook(new(accesstest.Store))
		noErrors(t, again.AddRules(t.Context(), rules))
		require.Equal(t, rules, again.Rules().All())
	})
}

package access

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/access/accesstest"
)

// quotaOf builds an entity from type and name pairs; "*" is the default.
func quotaOf(t testing.TB, parts ...string) (e QuotaEntity) {
	for i := 0; i < len(parts); i += 2 {
		name := &parts[i+1]
		if *name == "*" {
			name = nil
		}
		require.NoError(t, e.Add(parts[i], name))
	}
	require.NoError(t, e.Validate())
	return e
}

func set(t testing.TB, b *Book, e QuotaEntity, k QuotaKey, limit float64) {
	change := &limit
	if limit == 0 {
		change = nil
	}
	require.NoError(t, b.AlterQuotas(t.Context(), e, map[QuotaKey]*float64{k: change}))
}

// Quotas apply in Kafka's order of precedence: each takes effect once those before it are removed.
func TestQuotaPrecedence(t *testing.T) {
	b := NewBook(new(accesstest.Store))
	require.Nil(t, b.Quotas())
	order := []struct {
		entity       QuotaEntity
		user, client string // the clients that share the quota
	}{
		{quotaOf(t, "user", "a&b", "client-id", "c=1 ü"), "a&b", "c=1 ü"},
		{quotaOf(t, "user", "a&b", "client-id", "*"), "a&b", "c=1 ü"},
		{quotaOf(t, "user", "a&b"), "a&b", ""},
		{quotaOf(t, "user", "*", "client-id", "c=1 ü"), "a&b", "c=1 ü"},
		{quotaOf(t, "user", "*", "client-id", "*"), "a&b", "c=1 ü"},
		{quotaOf(t, "user", "*"), "a&b", ""},
		{quotaOf(t, "client-id", "c=1 ü"), "", "c=1 ü"},
		{quotaOf(t, "client-id", "*"), "", "c=1 ü"},
	}
	for i, o := range order {
		set(t, b, o.entity, ConsumerBytes, float64(i+1))
		set(t, b, o.entity, Mutations, 0.5) // another key does not matter
	}
	for i, o := range order {
		q, ok := b.Quotas().Of(ConsumerBytes, "a&b", "c=1 ü")
		require.True(t, ok)
		require.Equal(t, Quota{Key: ConsumerBytes, Limit: float64(i + 1), level: i, user: o.user, client: o.client}, q)
		_, ok = b.Quotas().Of(ProducerBytes, "a&b", "c=1 ü")
		require.False(t, ok)
		set(t, b, o.entity, ConsumerBytes, 0)
	}
	_, ok := b.Quotas().Of(ConsumerBytes, "a&b", "c=1 ü")
	require.False(t, ok)
	for _, o := range order {
		set(t, b, o.entity, Mutations, 0)
	}
	require.Nil(t, b.Quotas())
}

// A client without a client ID matches default quotas, but no named client ID.
func TestQuotaWithoutClientID(t *testing.T) {
	b := NewBook(new(accesstest.Store))
	set(t, b, quotaOf(t, "user", "u"), ProducerBytes, 3)
	set(t, b, quotaOf(t, "user", "u", "client-id", "c"), ProducerBytes, 1)
	q, ok := b.Quotas().Of(ProducerBytes, "u", "")
	require.True(t, ok)
	require.InDelta(t, 3, q.Limit, 0)
	set(t, b, quotaOf(t, "user", "u", "client-id", "*"), ProducerBytes, 2)
	q, _ = b.Quotas().Of(ProducerBytes, "u", "")
	require.InDelta(t, 2, q.Limit, 0)
}

func TestQuotaOfAddress(t *testing.T) {
	b := NewBook(new(accesstest.Store))
	set(t, b, quotaOf(t, "ip", "*"), Connections, 1)
	set(t, b, quotaOf(t, "ip", "0:0::1"), Connections, 2)
	set(t, b, quotaOf(t, "ip", "::ffff:127.0.0.1"), Connections, 3)
	for addr, limit := range map[string]float64{"::1": 2, "127.0.0.1": 3, "127.0.0.2": 1} {
		q, ok := b.Quotas().OfAddress(netip.MustParseAddr(addr))
		require.True(t, ok)
		require.InDelta(t, limit, q.Limit, 0, addr)
	}
	_, ok := b.Quotas().Of(ProducerBytes, "u", "c")
	require.False(t, ok)
}

func TestQuotaValidation(t *testing.T) {
	empty, long, host, name := "", string(make([]byte, quotaNameBytesMax+1)), "localhost", "x"
	for _, tt := range []struct {
		kind string
		name *string
		want string
	}{
		{"group", &name, `entity type must be user, client-id or ip, got "group"`},
		{"user", &empty, "user name is empty"},
		{"client-id", &long, "client-id name is 1001 bytes long, the maximum is 1000"},
		{"ip", &host, `"localhost" is not an IP address`},
	} {
		var e QuotaEntity
		require.EqualError(t, e.Add(tt.kind, tt.name), tt.want)
	}
	both := quotaOf(t, "ip", "*")
	require.EqualError(t, both.Add("ip", nil), "duplicate entity type ip")
	require.NoError(t, both.Add("user", &name))
	require.EqualError(t, both.Validate(), "an ip quota cannot be combined with a user or client-id")
	require.EqualError(t, QuotaEntity{}.Validate(), "quota entity is empty: specify a user, a client-id, both, or an ip")

	user, ip := quotaOf(t, "user", "u"), quotaOf(t, "ip", "127.0.0.1")
	for _, tt := range []struct {
		entity QuotaEntity
		key    string
		limit  float64
		want   string
	}{
		{user, "producer_byte_rate", 0, "producer_byte_rate must be greater than 0, got 0"},
		{user, "producer_byte_rate", 1.5, "producer_byte_rate must be an integer, got 1.5"},
		{user, "request_percentage", -1, "request_percentage must be greater than 0, got -1"},
		{user, "connection_creation_rate", 1, `connection_creation_rate cannot be set for "user=u": an ip takes only connection_creation_rate, and users and client IDs take only the other quotas`},
		{ip, "request_percentage", 1, `request_percentage cannot be set for "ip=127.0.0.1": an ip takes only connection_creation_rate, and users and client IDs take only the other quotas`},
		{user, "x", 1, `unknown quota "x"; valid quotas are producer_byte_rate, consumer_byte_rate, request_percentage, controller_mutation_rate, connection_creation_rate`},
	} {
		_, err := tt.entity.ParseQuota(tt.key, &tt.limit)
		require.EqualError(t, err, tt.want)
	}
	half := 0.5
	k, err := user.ParseQuota("controller_mutation_rate", &half)
	require.NoError(t, err)
	require.Equal(t, Mutations, k)
}

// Lookups among random entities agree with a linear scan.
func TestQuotasModel(t *testing.T) {
	names := []string{"", "*", "a", "b", "a&client-id=b"}
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		b := NewBook(new(accesstest.Store))
		type stored struct {
			user, client string // "" means absent
			key          QuotaKey
		}
		model := make(map[stored]float64)
		for range r.IntN(12) {
			s := stored{names[r.IntN(len(names))], names[r.IntN(len(names))], QuotaKey(r.IntN(2))}
			var parts []string
			if s.user != "" {
				parts = append(parts, "user", s.user)
			}
			if s.client != "" {
				parts = append(parts, "client-id", s.client)
			}
			if parts == nil {
				continue
			}
			limit := float64(r.IntN(5))
			set(t, b, quotaOf(t, parts...), s.key, limit)
			if model[s] = limit; limit == 0 {
				delete(model, s)
			}
		}
		for _, user := range names[2:] {
			for _, client := range names[2:] {
				for k := range QuotaKey(2) {
					want := 0.0
					for _, s := range []stored{{user, client, k}, {user, "*", k}, {user, "", k}, {"*", client, k}, {"*", "*", k}, {"*", "", k}, {"", client, k}, {"", "*", k}} {
						if want = model[s]; want != 0 {
							break
						}
					}
					q, ok := b.Quotas().Of(k, user, client)
					require.Equal(t, want != 0, ok)
					require.InDelta(t, want, q.Limit, 0)
				}
			}
		}
		n := 0
		var order []string
		for e, limits := range b.Quotas().All {
			n += len(limits)
			order = append(order, e.String())
			again, ok := parseQuotaEntity(e.String())
			require.True(t, ok)
			require.Equal(t, e, again)
		}
		require.Len(t, model, n)
		require.True(t, slices.IsSorted(order))
	}
}

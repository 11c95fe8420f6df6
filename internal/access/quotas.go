package access

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/raftmeta"
)

// QuotaKey is the type of a quota.
type QuotaKey uint8

// Quota types. All are rates per second.
const (
	ProducerBytes QuotaKey = iota // bytes of Produce requests
	ConsumerBytes                 // bytes of fetched batches
	RequestTime                   // request handling time; 100 is one second
	Mutations                     // partitions created or deleted
	Connections                   // new connections from an address
	quotaKeys
)

var quotaKeyNames = [quotaKeys]string{"producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate"}

// String returns Kafka's name for the key.
func (k QuotaKey) String() string { return quotaKeyNames[k] }

// QuotaName is a component of a QuotaEntity: either a name, or the default for all names without
// their own quota. The zero value means that the component is absent.
type QuotaName struct {
	Name    string
	Default bool
}

func (n QuotaName) isSet() bool { return n != QuotaName{} }

// QuotaEntity is the subject of a quota: a user, a client ID, both, or an IP address.
type QuotaEntity struct{ User, Client, IP QuotaName }

// Entity types, named as in Kafka.
const (
	QuotaUser   = "user"
	QuotaClient = "client-id"
	QuotaIP     = "ip"
)

// Part returns the component of an entity type, or nil if the type is unknown.
func (e *QuotaEntity) Part(kind string) *QuotaName {
	switch kind {
	case QuotaUser:
		return &e.User
	case QuotaClient:
		return &e.Client
	case QuotaIP:
		return &e.IP
	}
	return nil
}

// Parts yields the type and name of each component that is set.
func (e QuotaEntity) Parts(yield func(kind string, n QuotaName) bool) {
	for _, kind := range []string{QuotaUser, QuotaClient, QuotaIP} {
		if n := *e.Part(kind); n.isSet() && !yield(kind, n) {
			return
		}
	}
}

// String returns the entity's stored form, such as "user=alice&client-id" for alice with the
// default client ID.
func (e QuotaEntity) String() string {
	var parts []string
	for kind, n := range e.Parts {
		if !n.Default {
			kind += "=" + url.QueryEscape(n.Name)
		}
		parts = append(parts, kind)
	}
	return strings.Join(parts, "&")
}

// parseQuotaEntity is the inverse of String.
func parseQuotaEntity(s string) (e QuotaEntity, ok bool) {
	for part := range strings.SplitSeq(s, "&") {
		kind, name, named := strings.Cut(part, "=")
		to := e.Part(kind)
		if to == nil {
			return e, false
		}
		name, err := url.QueryUnescape(name)
		if err != nil {
			return e, false
		}
		*to = QuotaName{Name: name, Default: !named}
	}
	return e, true
}

// quotaNameBytesMax bounds a name, which is stored with each quota.
const quotaNameBytesMax = 1_000

// Add validates and adds a component. A nil name selects the default for the type.
func (e *QuotaEntity) Add(kind string, name *string) error {
	to := e.Part(kind)
	switch {
	case to == nil:
		return fmt.Errorf("entity type must be %s, %s or %s, got %q", QuotaUser, QuotaClient, QuotaIP, kind)
	case to.isSet():
		return fmt.Errorf("duplicate entity type %s", kind)
	case name == nil:
		to.Default = true
		return nil
	case *name == "":
		return fmt.Errorf("%s name is empty", kind)
	case len(*name) > quotaNameBytesMax:
		return fmt.Errorf("%s name is %d bytes long, the maximum is %d", kind, len(*name), quotaNameBytesMax)
	}
	to.Name = *name
	if kind == QuotaIP {
		addr, err := netip.ParseAddr(*name)
		if err != nil {
			return fmt.Errorf("%q is not an IP address", *name)
		}
		to.Name = addr.Unmap().String() // canonical form
	}
	return nil
}

// Validate returns an error if the combination of components is invalid.
func (e QuotaEntity) Validate() error {
	switch {
	case e == QuotaEntity{}:
		return fmt.Errorf("quota entity is empty: specify a %s, a %s, both, or an %s", QuotaUser, QuotaClient, QuotaIP)
	case e.IP.isSet() && (e.User.isSet() || e.Client.isSet()):
		return fmt.Errorf("an %s quota cannot be combined with a %s or %s", QuotaIP, QuotaUser, QuotaClient)
	}
	return nil
}

// ParseQuota parses a quota key and checks that the entity can have that key and limit. A nil limit
// means that the quota is being removed.
func (e QuotaEntity) ParseQuota(name string, limit *float64) (QuotaKey, error) {
	i := slices.Index(quotaKeyNames[:], name)
	k := QuotaKey(max(i, 0))
	switch {
	case i < 0:
		return 0, fmt.Errorf("unknown quota %q; valid quotas are %s", name, strings.Join(quotaKeyNames[:], ", "))
	case (k == Connections) != e.IP.isSet():
		return 0, fmt.Errorf("%s cannot be set for %q: an %s takes only %s, and users and client IDs take only the other quotas", k, e, QuotaIP, Connections)
	case limit == nil:
	case !(*limit > 0) || math.IsInf(*limit, 0):
		return 0, fmt.Errorf("%s must be greater than 0, got %g", k, *limit)
	case (k == ProducerBytes || k == ConsumerBytes || k == Connections) && *limit != math.Trunc(*limit):
		return 0, fmt.Errorf("%s must be an integer, got %g", k, *limit)
	}
	return k, nil
}

// Limits holds an entity's quotas.
type Limits map[QuotaKey]float64

// Sorted yields the quotas in key order.
func (l Limits) Sorted(yield func(QuotaKey, float64) bool) {
	for k := range quotaKeys {
		if limit, ok := l[k]; ok && !yield(k, limit) {
			return
		}
	}
}

// Quotas is an immutable set of quotas. A nil *Quotas is empty.
type Quotas struct {
	all    trie[QuotaEntity, Limits]
	levels [len(quotaLevels)]int // number of entities with quotas at each level
}

// quotaPart is how a precedence level matches a user or client ID.
type quotaPart uint8

const (
	without quotaPart = iota
	named
	byDefault
)

// of returns the entity component for a name. ok is false if the level needs a name and name is
// empty.
func (p quotaPart) of(name string) (n QuotaName, ok bool) {
	switch p {
	case named:
		return QuotaName{Name: name}, name != ""
	case byDefault:
		return QuotaName{Default: true}, true
	}
	return n, true
}

// quotaLevels lists the entities that a client belongs to, in Kafka's order of precedence. For each
// key, the first entity with a quota applies.
var quotaLevels = [...]struct{ user, client quotaPart }{
	{named, named},
	{named, byDefault},
	{named, without},
	{byDefault, named},
	{byDefault, byDefault},
	{byDefault, without},
	{without, named},
	{without, byDefault},
}

func (n QuotaName) part() quotaPart {
	switch {
	case n.Default:
		return byDefault
	case n.isSet():
		return named
	}
	return without
}

// withStored returns the quotas with those of one stored resource replaced. It returns nil if none are
// left, so that a request needs one comparison to skip them.
func (q *Quotas) withStored(name string, configs map[string]string) *Quotas {
	e, ok := parseQuotaEntity(name)
	if !ok {
		return q // possibly written by a later version
	}
	next, limits := new(Quotas), readLimits(configs)
	if q != nil {
		*next = *q
	}
	added := min(len(limits), 1) - min(len(next.all.get(e)), 1)
	for i, l := range quotaLevels {
		if l.user == e.User.part() && l.client == e.Client.part() {
			next.levels[i] += added
		}
	}
	next.all = next.all.with(e, limits, len(limits) > 0)
	if next.all.root == nil {
		return nil
	}
	return next
}

func readLimits(configs map[string]string) Limits {
	l := make(Limits, len(configs))
	for name, value := range configs {
		k := slices.Index(quotaKeyNames[:], name)
		if limit, err := strconv.ParseFloat(value, 64); err == nil && k >= 0 && limit > 0 {
			l[QuotaKey(k)] = limit
		}
	}
	return l
}

// All yields each entity and its limits, sorted by the entity's string form.
func (q *Quotas) All(yield func(QuotaEntity, Limits) bool) {
	if q == nil {
		return
	}
	all := maps.Collect(q.all.all)
	for _, e := range slices.SortedFunc(maps.Keys(all), func(a, b QuotaEntity) int { return cmp.Compare(a.String(), b.String()) }) {
		if !yield(e, all[e]) {
			return
		}
	}
}

// Quota is the quota of one type that applies to a client.
type Quota struct {
	Key   QuotaKey
	Limit float64 // per second
	// These fields identify the clients that share the quota. A default applies to each user or
	// client ID separately.
	level        int
	user, client string
}

// Of returns the quota that applies to a client, and whether there is one.
func (q *Quotas) Of(k QuotaKey, user, client string) (found Quota, ok bool) {
	if q == nil {
		return found, false
	}
	for i, level := range quotaLevels {
		if q.levels[i] == 0 {
			continue
		}
		u, hasUser := level.user.of(user)
		c, hasClient := level.client.of(client)
		if !hasUser || !hasClient {
			continue
		}
		if limit, ok := q.all.get(QuotaEntity{User: u, Client: c})[k]; ok {
			found = Quota{Key: k, Limit: limit, level: i}
			if level.user != without {
				found.user = user
			}
			if level.client != without {
				found.client = client
			}
			return found, true
		}
	}
	return found, false
}

// OfAddress returns the connection quota that applies to an address, and whether there is one.
func (q *Quotas) OfAddress(addr netip.Addr) (found Quota, ok bool) {
	if q == nil {
		return found, false
	}
	name := addr.Unmap().String()
	limit, ok := q.all.get(QuotaEntity{IP: QuotaName{Name: name}})[Connections]
	if !ok {
		limit, ok = q.all.get(QuotaEntity{IP: QuotaName{Default: true}})[Connections]
	}
	return Quota{Key: Connections, Limit: limit, level: len(quotaLevels), client: name}, ok
}

// AlterQuotas atomically changes an entity's quotas; a nil limit removes a quota. The caller must
// have validated the entity and the changes.
func (b *Book) AlterQuotas(ctx context.Context, e QuotaEntity, changes map[QuotaKey]*float64) error {
	r := raftmeta.Resource{Kind: raftmeta.ResourceQuota, Name: e.String()}
	return b.store.AlterConfigured(ctx, r, func(now map[string]string) (map[string]string, error) {
		next := make(map[string]string, len(now)+len(changes))
		maps.Copy(next, now)
		for k, limit := range changes {
			if limit == nil {
				delete(next, k.String())
			} else {
				next[k.String()] = strconv.FormatFloat(*limit, 'g', -1, 64)
			}
		}
		return next, nil
	})
}

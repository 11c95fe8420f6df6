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

// QuotaKey is what a quota bounds.
type QuotaKey uint8

// The keys, each for a second.
const (
	ProducerBytes QuotaKey = iota // of requests to Produce
	ConsumerBytes                 // of fetched batches
	RequestTime                   // of handling requests; 100 is one second
	Mutations                     // partitions that are made or deleted
	Connections                   // from an address
	quotaKeys
)

var quotaKeyNames = [quotaKeys]string{"producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate"}

// String returns Kafka's name of the key.
func (k QuotaKey) String() string { return quotaKeyNames[k] }

// QuotaName is a part of a QuotaEntity: one name, or the default of all that have no quota of
// their own. The zero value leaves the part out.
type QuotaName struct {
	Name    string
	Default bool
}

func (n QuotaName) isSet() bool { return n != QuotaName{} }

// QuotaEntity is whom a quota is for: a user, a client by the id that it gives itself, both
// together, or an address.
type QuotaEntity struct{ User, Client, IP QuotaName }

// The types of the parts, by Kafka's names.
const (
	QuotaUser   = "user"
	QuotaClient = "client-id"
	QuotaIP     = "ip"
)

// Part returns the part of a type, nil if there is no such type.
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

// Parts yields the types that an entity has, with their names.
func (e QuotaEntity) Parts(yield func(kind string, n QuotaName) bool) {
	for _, kind := range []string{QuotaUser, QuotaClient, QuotaIP} {
		if n := *e.Part(kind); n.isSet() && !yield(kind, n) {
			return
		}
	}
}

// String tells the entity as it is stored: "user=alice&client-id", where the client is the default.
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

// parseQuotaEntity is the reverse of String.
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

// quotaNameBytesMax bounds a name: it is part of what is stored for each quota.
const quotaNameBytesMax = 1_000

// Add adds a part, or returns why it cannot; nil is the default of its type.
func (e *QuotaEntity) Add(kind string, name *string) error {
	to := e.Part(kind)
	switch {
	case to == nil:
		return fmt.Errorf("quotas are for a %s, a %s or an %s, not for %q", QuotaUser, QuotaClient, QuotaIP, kind)
	case to.isSet():
		return fmt.Errorf("%s is named twice", kind)
	case name == nil:
		to.Default = true
		return nil
	case *name == "":
		return fmt.Errorf("the name of the %s is empty", kind)
	case len(*name) > quotaNameBytesMax:
		return fmt.Errorf("the name of the %s has %d bytes, at most %d are allowed", kind, len(*name), quotaNameBytesMax)
	}
	to.Name = *name
	if kind == QuotaIP {
		addr, err := netip.ParseAddr(*name)
		if err != nil {
			return fmt.Errorf("%q is not an IP address", *name)
		}
		to.Name = addr.Unmap().String() // there are several ways to write one
	}
	return nil
}

// Validate returns why there can be no quotas for these parts together.
func (e QuotaEntity) Validate() error {
	switch {
	case e == QuotaEntity{}:
		return fmt.Errorf("a quota is for a %s, a %s, both of them, or an %s; this one names none", QuotaUser, QuotaClient, QuotaIP)
	case e.IP.isSet() && (e.User.isSet() || e.Client.isSet()):
		return fmt.Errorf("a quota for an %s cannot name a %s or a %s too", QuotaIP, QuotaUser, QuotaClient)
	}
	return nil
}

// ParseQuota returns the key of a quota for an entity, or why it cannot have that limit. A limit of
// nil is for a quota that is to be removed.
func (e QuotaEntity) ParseQuota(name string, limit *float64) (QuotaKey, error) {
	i := slices.Index(quotaKeyNames[:], name)
	k := QuotaKey(max(i, 0))
	switch {
	case i < 0:
		return 0, fmt.Errorf("there is no quota %q; there are %s", name, strings.Join(quotaKeyNames[:], ", "))
	case (k == Connections) != e.IP.isSet():
		return 0, fmt.Errorf("%s cannot be set for %q: an %s has %s, users and clients have the others", k, e, QuotaIP, Connections)
	case limit == nil:
	case !(*limit > 0) || math.IsInf(*limit, 0):
		return 0, fmt.Errorf("%s is %g, but has to be more than 0", k, *limit)
	case (k == ProducerBytes || k == ConsumerBytes || k == Connections) && *limit != math.Trunc(*limit):
		return 0, fmt.Errorf("%s is %g, but has to be a whole number", k, *limit)
	}
	return k, nil
}

// Limits are the quotas of an entity.
type Limits map[QuotaKey]float64

// Sorted yields them in the order of the keys.
func (l Limits) Sorted(yield func(QuotaKey, float64) bool) {
	for k := range quotaKeys {
		if limit, ok := l[k]; ok && !yield(k, limit) {
			return
		}
	}
}

// Quotas bound what users and clients may use. They are immutable; nil is none.
type Quotas struct {
	all    trie[QuotaEntity, Limits]
	levels [len(quotaLevels)]int // how many entities of each have quotas
}

// quotaPart says what a level of quotas has for a client's name.
type quotaPart uint8

const (
	without quotaPart = iota
	named
	byDefault
)

// of returns the part for a name; ok is false for a client that has none.
func (p quotaPart) of(name string) (n QuotaName, ok bool) {
	switch p {
	case named:
		return QuotaName{Name: name}, name != ""
	case byDefault:
		return QuotaName{Default: true}, true
	}
	return n, true
}

// quotaLevels are the entities that a client belongs to. By Kafka's precedence the first that has
// a quota counts, for each key.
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
		return q // a later version may know what that is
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
	if next.all = next.all.with(e, limits, len(limits) > 0); next.all.root == nil {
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

// All yields whom there are quotas for, in the order of their names, and of each the limits.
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

// Quota is what bounds a client, in one respect.
type Quota struct {
	Key   QuotaKey
	Limit float64 // a second
	// Who shares it, beside those for whom it is set: a default gives each user or client its own.
	level        int
	user, client string
}

// Of returns the quota of a client; ok is false without one.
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

// OfAddress returns the quota of an address; ok is false without one.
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

// AlterQuotas changes the quotas of an entity, all of them or none; a limit of nil removes one.
// Both were checked by the entity.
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

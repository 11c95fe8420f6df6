package access

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/raftmeta"
)

// Store persists the configs that administrators set at run time. It must be safe for concurrent use: one call of
// a Book alters many resources at once.
type Store interface {
	Configured(r raftmeta.Resource) map[string]string
	ConfigSet() raftmeta.ConfigSet
	AlterConfigured(ctx context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error)) error
	ConfigsChanged() <-chan struct{}
}

// Book is a cache of a Log's stored users, ACLs and quotas. The first read after a change parses
// only the changed resources, so a client always sees its own changes.
type Book struct {
	store Store
	snap  atomic.Pointer[snapshot]
	mu    sync.Mutex // serializes refresh
	usage Usage

	admitting sync.Mutex // serializes Admit
}

// snapshot is an immutable, parsed view of the store.
type snapshot struct {
	outdated <-chan struct{}    // closed when the store changes
	configs  raftmeta.ConfigSet // the source of the other fields
	users    trie[string, UserKeys]
	secret   string
	rules    *Rules
	quotas   *Quotas
}

// NewBook returns a cache over s.
func NewBook(s Store) *Book { return &Book{store: s} }

func (b *Book) current() *snapshot {
	if p := b.snap.Load(); p != nil && !p.isOutdated() {
		return p
	}
	return b.refresh()
}

// refresh applies the store's changes to a copy of the current snapshot.
func (b *Book) refresh() *snapshot {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &snapshot{rules: new(Rules)}
	if old := b.snap.Load(); old != nil {
		*p = *old
	}
	p.outdated = b.store.ConfigsChanged()
	configs := b.store.ConfigSet()
	for r, values := range configs.ChangesSince(p.configs) {
		switch r.Kind {
		case raftmeta.ResourceUser:
			p.users = p.users.with(r.Name, readKeys(values), len(values) > 0)
		case raftmeta.ResourceRules:
			p.rules = p.rules.withStored(r.Name, values)
		case raftmeta.ResourceQuota:
			p.quotas = p.quotas.withStored(r.Name, values)
		}
	}
	p.configs, p.secret = configs, configs.Get(nodes)[secretConfig]
	b.snap.Store(p)
	return p
}

func (p *snapshot) isOutdated() bool {
	select {
	case <-p.outdated:
		return true
	default:
		return false
	}
}

// Changed returns a channel that is closed when the cached data may have changed.
func (b *Book) Changed() <-chan struct{} { return b.current().outdated }

// User returns the stored keys of a user, or nil. The caller must not change the map.
func (b *Book) User(name string) UserKeys { return b.current().users.get(name) }

// Users returns the stored keys of all users in a new map.
func (b *Book) Users() map[string]UserKeys { return maps.Collect(b.current().users.all) }

// Rules returns the stored ACLs.
func (b *Book) Rules() *Rules { return b.current().rules }

// Quotas returns the stored quotas.
func (b *Book) Quotas() *Quotas { return b.current().quotas }

// Usage returns the quota usage tracker.
func (b *Book) Usage() *Usage { return &b.usage }

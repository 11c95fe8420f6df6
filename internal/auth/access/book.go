package access

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/raftmeta"
)

// Store keeps what administrators set while a Log runs.
type Store interface {
	Configured(r raftmeta.Resource) map[string]string
	ConfigSet() raftmeta.ConfigSet
	AlterConfigured(ctx context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error)) error
	ConfigsChanged() <-chan struct{}
}

// Book is the users, rules and quotas of a Log. The first read after a change parses the changed
// resources and no others, so a client that made a change sees it from then on.
type Book struct {
	store Store
	page  atomic.Pointer[page]
	mu    sync.Mutex // who reads
	usage Usage
}

// page is what was stored at one moment. It never changes.
type page struct {
	outdated <-chan struct{}    // closed when it is
	configs  raftmeta.ConfigSet // the source of the other fields
	users    trie[string, UserKeys]
	secret   string
	rules    *Rules
	quotas   *Quotas
}

// NewBook returns the book of a Log.
func NewBook(s Store) *Book { return &Book{store: s} }

func (b *Book) open() *page {
	if p := b.page.Load(); p != nil && !p.isOutdated() {
		return p
	}
	return b.refresh()
}

// refresh applies the store's changes to a copy of the current page.
func (b *Book) refresh() *page {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &page{rules: new(Rules)}
	if old := b.page.Load(); old != nil {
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
	b.page.Store(p)
	return p
}

func (p *page) isOutdated() bool {
	select {
	case <-p.outdated:
		return true
	default:
		return false
	}
}

// Changed returns a channel that is closed when something in the book may have changed.
func (b *Book) Changed() <-chan struct{} { return b.open().outdated }

// User returns the stored keys of a user, or nil. The caller must not change the map.
func (b *Book) User(name string) UserKeys { return b.open().users.get(name) }

// Users returns the stored keys of all users in a new map.
func (b *Book) Users() map[string]UserKeys { return maps.Collect(b.open().users.all) }

// Rules returns the stored rules.
func (b *Book) Rules() *Rules { return b.open().rules }

// Quotas returns the stored quotas.
func (b *Book) Quotas() *Quotas { return b.open().quotas }

// Usage returns what was used of the quotas.
func (b *Book) Usage() *Usage { return &b.usage }

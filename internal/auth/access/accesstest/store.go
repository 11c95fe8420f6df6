// Package accesstest keeps users, rules and quotas in memory, for tests of what reads them.
package accesstest

import (
	"context"
	"maps"
	"sync"

	"github.com/leatlog/leat/raftmeta"
)

// Store is an access.Store without a Log. The zero value is empty and ready.
type Store struct {
	mu      sync.Mutex
	all     raftmeta.ConfigSet
	changed chan struct{} // closed and replaced by each change
}

// Configured returns what was set for a resource.
func (s *Store) Configured(r raftmeta.Resource) map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all.Get(r)
}

// ConfigSet returns what was set for all resources.
func (s *Store) ConfigSet() raftmeta.ConfigSet {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all
}

// AlterConfigured replaces what was set by what fn makes of it.
func (s *Store) AlterConfigured(_ context.Context, r raftmeta.Resource, fn func(now map[string]string) (map[string]string, error)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next, err := fn(s.all.Get(r))
	if err != nil || maps.Equal(s.all.Get(r), next) {
		return err
	}
	s.all = s.all.With(r, next)
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	return nil
}

// ConfigsChanged returns a channel that is closed at the next change.
func (s *Store) ConfigsChanged() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed
}

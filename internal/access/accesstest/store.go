// Package accesstest provides an in-memory store of users, ACLs and quotas for tests.
package accesstest

import (
	"context"
	"maps"
	"sync"

	"github.com/leatlog/leat/raftmeta"
)

// Store is an in-memory access.Store. The zero value is empty and ready to use.
type Store struct {
	mu      sync.Mutex
	all     raftmeta.ConfigSet
	changed chan struct{} // closed and replaced by each change
}

// Configured returns the configs of a resource.
func (s *Store) Configured(r raftmeta.Resource) map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all.Get(r)
}

// ConfigSet returns the configs of all resources.
func (s *Store) ConfigSet() raftmeta.ConfigSet {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all
}

// AlterConfigured replaces a resource's configs with the result of fn.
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

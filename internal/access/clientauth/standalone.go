package clientauth

import (
	"context"
	"errors"
	"maps"
	"sync"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// Standalone keeps the one declaration of a standalone Log. It is also the access.Store of its users and ACLs.
type Standalone struct {
	access.Store

	mu sync.Mutex // serializes the changes of the declaration, and guards the other fields
	// own is the strongest declaration of a listener since the Log was opened.
	own access.Authentication
	// guarded is set once a listener relies on the declaration, which then cannot be withdrawn.
	guarded bool
	// withdrawn is declared again for such a listener, so that the order in which listeners start does not matter.
	withdrawn access.Authentication
}

var _ Declarations = (*Standalone)(nil)

// Required implements Declarations.
func (s *Standalone) Required(string) access.Authentication {
	return access.StandaloneRequirement(s.ConfigSet())
}

// Declare implements Declarations. A withdrawal lasts only if all listeners ask for it.
func (s *Standalone) Declare(ctx context.Context, own access.Authentication, withdraw bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	stored := s.Required("")
	next := stored
	if !withdraw && s.withdrawn.Outranks(next) {
		next = s.withdrawn
	} else if withdraw && !s.guarded && stored.Mode != access.AuthNone {
		next, s.withdrawn = access.Authentication{Mode: access.AuthNone}, stored
	}
	s.guarded = s.guarded || !withdraw || own.Mode != access.AuthNone
	if own.Outranks(s.own) {
		s.own = own
	} else if own.Mode == s.own.Mode && own.Policy != s.own.Policy {
		s.own.Policy = "" // a third listener might inherit the more permissive one
	}
	if s.own.Mode != "" && !next.Outranks(s.own) {
		next = s.own
	}
	if next == stored {
		return nil
	}
	return s.save(ctx, next)
}

// Inherits is Listener.Inherits for all listeners since the Log was opened.
func (s *Standalone) Inherits() (inherits bool, changed <-chan struct{}) {
	changed = s.ConfigsChanged()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Required("").Outranks(s.own), changed
}

// AlterConfigured implements access.Store. It first stores the declaration, so that the users and ACLs of an open Log
// are not taken for the signs of a secured one.
func (s *Standalone) AlterConfigured(ctx context.Context, r raftmeta.Resource, fn func(map[string]string) (map[string]string, error)) error {
	s.mu.Lock()
	err := s.save(ctx, s.Required(""))
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.Store.AlterConfigured(ctx, r, fn)
}

func (s *Standalone) save(ctx context.Context, a access.Authentication) error {
	r := access.AuthenticationResource(0, "")
	if maps.Equal(s.Configured(r), a.Configs()) {
		return nil
	}
	err := s.Store.AlterConfigured(ctx, r, func(map[string]string) (map[string]string, error) { return a.Configs(), nil })
	if errors.Is(err, engine.ErrReadOnly) { // such a Log enforces what it has stored, and changes nothing
		return nil
	}
	return err
}

// Cluster is the Declarations of a listener that a program adds to a cluster node. That listener inherits from all others, and
// declares nothing: it directs its clients to the nodes' own listeners.
type Cluster struct{ access.Store }

// Required implements Declarations.
func (c Cluster) Required(string) access.Authentication {
	return access.ClusterRequirement(c.ConfigSet())
}

// Declare implements Declarations.
func (Cluster) Declare(context.Context, access.Authentication, bool) error { return nil }

// InProcess is a net.Listener for the clients of the program itself, whose calls are never checked.
type InProcess interface{ InProcess() }

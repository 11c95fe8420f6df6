package clientauth

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"

	"github.com/leatlog/leat/internal/access"
)

// Declarations are the authentication requirements that a Log stores.
type Declarations interface {
	Declare(ctx context.Context, own access.Authentication, withdraw bool) error
	Required(listener string) access.Authentication
}

// Options describe a listener and its node.
type Options struct {
	// Name is the listener's name; "" is the main listener, at the node's ClientAddr.
	Name string
	// Kafka holds the listener's own options.
	Kafka        Security
	Declarations Declarations
	// Changed returns a channel that is closed when the declarations may have changed.
	Changed func() <-chan struct{}
	Logger  *slog.Logger
	// Detached means that no node depends on the listener. It then stops if it cannot enforce a requirement,
	// and its NoAuthentication applies at once.
	Detached bool
}

// Listener is the authentication of one client listener.
type Listener struct {
	own          access.Authentication
	withdraw     bool // the options turn authentication off
	detached     bool
	declarations Declarations
	changed      func() <-chan struct{}
	logger       *slog.Logger
}

// NewListener returns the Listener that o describes.
func NewListener(o Options) (*Listener, error) {
	own, err := declaredAuthentication(o.Kafka)
	if err != nil {
		return nil, err
	}
	own.Listener = o.Name
	l := &Listener{own: own, withdraw: o.Kafka.NoAuthentication, detached: o.Detached, declarations: o.Declarations, changed: o.Changed, logger: o.Logger}
	if o.Name != "" {
		l.logger = l.logger.With("listener", o.Name)
	}
	return l, nil
}

func (l *Listener) hasPolicy() bool { return l.own.Mode == access.AuthAccess }

func (l *Listener) required() access.Authentication {
	return l.declarations.Required(l.own.Listener)
}

// Declare records the listener's requirement.
func (l *Listener) Declare(ctx context.Context) error {
	return l.declarations.Declare(ctx, l.own, l.withdraw)
}

// Check returns engine.ErrAuthenticationRequired if the Log requires more than the listener's options, and the listener
// cannot inherit it. nodeWithdraws reports whether the node's main listener turns authentication off.
func (l *Listener) Check(nodeWithdraws bool) error {
	switch {
	case l.hasPolicy(), l.withdraw && (nodeWithdraws || l.detached):
		return nil
	case l.withdraw: // withdraws only the requirement for the listener's name
		return checkInheritance(l.own, l.declarations.Required(""))
	}
	return checkInheritance(l.own, l.required())
}

// Inherits reports whether the cluster requires authentication that the listener's options do not.
// The channel is closed when the result may have changed; it is nil if the result never changes.
func (l *Listener) Inherits() (inherits bool, changed <-chan struct{}) {
	if l.hasPolicy() {
		return false, nil
	}
	changed = l.changed() // subscribe before reading, so that no change is missed
	required := l.required().Mode
	return required != access.AuthNone && required != l.own.Mode, changed
}

// ServeFunc serves Kafka clients on ln until ctx is done, and closes ln. inherited is the policy to
// enforce, or nil if the listener's own options apply.
type ServeFunc func(ctx context.Context, ln net.Listener, inherited *access.Policy) error

// Serve calls serve until ctx is done, and closes ln. A listener without a policy of its own follows
// the stored one: each change closes all connections and calls serve again.
func (l *Listener) Serve(ctx context.Context, ln net.Listener, serve ServeFunc) (err error) {
	if l.hasPolicy() || l.detached && l.withdraw {
		return serve(ctx, ln, nil)
	}
	shared := shareSocket(ln)
	defer func() { err = errors.Join(err, shared.Close()) }()
	for err == nil && ctx.Err() == nil {
		required := l.required()
		if problem := checkInheritance(l.own, required); problem != nil && l.detached {
			return problem
		}
		policy, next := l.inherit(required), shared.Next()
		serving, stop := context.WithCancel(ctx)
		var watcher sync.WaitGroup
		watcher.Go(func() {
			defer stop()
			l.awaitChange(serving, required)
			next.followed.Store(serving.Err() == nil)
		})
		err = serve(serving, next, policy)
		stop()
		watcher.Wait()
		if err == nil && ctx.Err() == nil && policy != nil && l.required().Mode == access.AuthNone {
			l.logger.Warn("kafka: authentication was turned off in the cluster; accepting all clients")
		}
	}
	return err
}

// inherit returns the policy to enforce for a requirement, and logs what it means for clients.
func (l *Listener) inherit(required access.Authentication) *access.Policy {
	policy, _ := inheritedPolicy(required) // checkInheritance returns the same error
	switch problem := checkInheritance(l.own, required); {
	case problem != nil && l.withdraw && policy != nil:
		l.logger.Warn("kafka: rejecting all clients until the other nodes have turned authentication off too", "required_by_node", required.Node)
	case problem != nil && l.withdraw:
		l.logger.Warn("kafka: accepting clients without a certificate, although other nodes still require one", "required_by_node", required.Node)
	case problem != nil && policy != nil:
		l.logger.Error("kafka: rejecting all clients until this node is restarted with the cluster's authentication settings", "err", problem)
	case problem != nil:
		l.logger.Error("kafka: accepting clients without a certificate until this node is restarted with the cluster's TLS settings", "err", problem)
	case policy != nil:
		l.logger.Info("kafka: clients must authenticate; using the stored settings", "from", source(required))
	}
	return policy
}

// awaitChange blocks until the cluster's requirement differs from served, or ctx is done.
func (l *Listener) awaitChange(ctx context.Context, served access.Authentication) {
	effective := func(a access.Authentication) [2]string {
		if a.Mode == access.AuthNone {
			a.Mode = l.own.Mode // the node's own certificate requirement is not a change
		}
		return [2]string{string(a.Mode), a.Policy}
	}
	for {
		changed := l.changed() // subscribe before reading, so that no change is missed
		if effective(l.required()) != effective(served) {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

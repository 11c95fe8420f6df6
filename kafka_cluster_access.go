package leat

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/relisten"
	"github.com/leatlog/leat/kafka"
)

// ErrAuthenticationRequired is returned by Open for a node that cannot authenticate clients as its
// cluster requires.
var ErrAuthenticationRequired = errors.New("leat: the cluster requires clients to authenticate")

// WithKafkaNoAuthentication turns authentication off in a cluster. Omitting [WithKafkaAccess] is
// not enough: the cluster metadata records every node that was opened with it or with mandatory
// client certificates, and the other nodes enforce the same requirement.
//
// In ClusterConfig.Kafka, this option withdraws the requirement of this node and of removed nodes.
// All nodes stop authenticating when the last requirement is withdrawn, with one exception: if the
// cluster requires only client certificates, this node follows its own TLS configuration
// immediately. In KafkaListener.Kafka it does the same for the listeners of that name. The option
// has no effect on ServeKafka and cannot be combined with WithKafkaAccess.
func WithKafkaNoAuthentication() KafkaOption {
	return func(o *kafka.Options) { o.NoAuthentication = true }
}

// InheritsAuthentication reports whether the cluster requires authentication that this node's own
// configuration does not. A program that exposes the Log in another way, such as through
// ServeKafka, DialNode or a console, can use it to fail closed. The channel is closed when the
// result may have changed. On a standalone Log the results are false and nil.
func (l *Log) InheritsAuthentication() (inherits bool, changed <-chan struct{}) {
	if l.inheritsAuthentication == nil {
		return false, nil
	}
	return l.inheritsAuthentication()
}

// sharedPolicy is the stored form of a policy that a node without one of its own can enforce.
type sharedPolicy struct {
	SuperUsers       []string      `json:"super_users,omitempty"`
	Anonymous        bool          `json:"anonymous,omitempty"`
	AllowWithoutRule bool          `json:"allow_without_rule,omitempty"`
	Session          time.Duration `json:"session_ns,omitempty"`
	CertificateNames string        `json:"certificate_names,omitempty"`
	Mechanisms       []string      `json:"mechanisms,omitempty"`
	RequireSASL      bool          `json:"require_sasl,omitempty"`
}

// declaredAuthentication returns the authentication that a listener's options require.
func declaredAuthentication(o *kafka.Options) (cluster.Authentication, error) {
	p := o.Access
	certificates := o.TLS != nil && o.TLS.ClientAuth == tls.RequireAndVerifyClientCert
	switch {
	case p == nil && certificates:
		return cluster.Authentication{Mode: cluster.AuthCertificate}, nil
	case p == nil:
		return cluster.Authentication{Mode: cluster.AuthNone}, nil
	case certificates, p.Users != nil, p.PlainUsers != nil, p.Tokens != nil, p.Rules != nil, p.Login != nil, p.Keys != nil, p.Allow != nil:
		return cluster.Authentication{Mode: cluster.AuthAccess}, nil // depends on the node's files or program
	}
	text, err := json.Marshal(sharedPolicy{SuperUsers: p.SuperUsers, Anonymous: p.Anonymous, AllowWithoutRule: p.AllowWithoutRule,
		Session: p.Session, CertificateNames: p.CertificateNames, Mechanisms: p.Mechanisms, RequireSASL: p.RequireSASL})
	return cluster.Authentication{Mode: cluster.AuthAccess, Policy: string(text)}, err
}

// inheritedPolicy returns the policy for a node that has none of its own; nil if the cluster
// requires none. If the node cannot enforce the cluster's, the error says so and the policy admits
// only other nodes.
func inheritedPolicy(required cluster.Authentication) (*access.Policy, error) {
	if required.Mode == cluster.AuthNone || required.Mode == cluster.AuthCertificate {
		return nil, nil
	}
	var s sharedPolicy
	in := json.NewDecoder(strings.NewReader(required.Policy))
	in.DisallowUnknownFields() // an unknown field is a restriction from a newer version
	if required.Mode != cluster.AuthAccess || in.Decode(&s) != nil {
		return &access.Policy{Users: map[string]access.UserKeys{}, Rules: access.NewRules(nil), RequireSASL: true},
			fmt.Errorf("%w, and this node cannot inherit the settings of node %d: give it the same WithKafkaAccess", ErrAuthenticationRequired, required.Node)
	}
	return &access.Policy{SuperUsers: s.SuperUsers, Anonymous: s.Anonymous, AllowWithoutRule: s.AllowWithoutRule,
		Session: s.Session, CertificateNames: s.CertificateNames, Mechanisms: s.Mechanisms, RequireSASL: s.RequireSASL}, nil
}

// checkInheritance returns why a node without a policy cannot enforce what the cluster requires.
func checkInheritance(own, required cluster.Authentication) error {
	if required.Mode == cluster.AuthCertificate && own.Mode == cluster.AuthNone {
		return fmt.Errorf("%w: node %d requires client certificates, and the TLS configuration of this node does not", ErrAuthenticationRequired, required.Node)
	}
	_, err := inheritedPolicy(required)
	return err
}

// initNodeAccess prepares the client listeners of a cluster node. It stores the initial admin user,
// records the listeners' settings, and fails if they are weaker than the cluster's and those cannot
// be inherited.
func (l *Log) initNodeAccess(ctx context.Context, n *cluster.Node) error {
	if err := l.initListenerAccess(ctx, n, ""); err != nil {
		return err
	}
	for _, listener := range l.cfg.Cluster.clusterListeners() {
		if err := l.initListenerAccess(ctx, n, listener.Name); err != nil {
			return fmt.Errorf("listener %q: %w", listener.Name, err)
		}
	}
	return nil
}

// initListenerAccess is initNodeAccess for one listener; "" is the one at ClientAddr.
func (l *Log) initListenerAccess(ctx context.Context, n *cluster.Node, name string) error {
	opts, err := l.cfg.Cluster.listenerOptions(name)
	if err != nil {
		return err
	}
	o := kafkaOptions(kafka.Options{}, opts)
	if o.Access != nil && o.NoAuthentication {
		return &ConfigError{Property: "Cluster.Kafka", Value: "WithKafkaNoAuthentication", Rule: "must not be combined with WithKafkaAccess"}
	}
	if o.Access != nil && l.accessCache.Secret() == "" {
		if err := n.AwaitFounders(ctx); err != nil {
			return err
		}
	}
	if err := l.ensureAdmin(ctx, &o); err != nil {
		return err
	}
	own, err := declaredAuthentication(&o)
	if err != nil {
		return err
	}
	own.Listener = name
	if name == "" && own.Mode != cluster.AuthAccess {
		l.inheritsAuthentication = func() (bool, <-chan struct{}) {
			changed := n.ConfigsChanged() // subscribe before reading, so that no change is missed
			required := n.RequiredAuthentication("").Mode
			return required != cluster.AuthNone && required != own.Mode, changed
		}
	}
	if err := n.DeclareAuthentication(ctx, own, o.NoAuthentication); err != nil {
		return err
	}
	switch {
	case o.Access != nil, o.NoAuthentication && l.cfg.Cluster.kafkaOptions().NoAuthentication:
		return nil
	case o.NoAuthentication: // withdraws only the requirement for the listener's name
		return checkInheritance(own, n.RequiredAuthentication(""))
	}
	return checkInheritance(own, n.RequiredAuthentication(name))
}

// serveNodeClients serves a client listener of a cluster's node. Without a policy of its own the
// listener follows the cluster's: each change closes all connections and starts a new server.
func (l *Log) serveNodeClients(ctx context.Context, n *cluster.Node, name string, ln net.Listener) (err error) {
	opts, err := l.cfg.Cluster.listenerOptions(name)
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	o := kafkaOptions(kafka.Options{}, opts)
	if o.Access != nil {
		return l.serveKafka(ctx, ln, name, nil, opts)
	}
	own, err := declaredAuthentication(&o)
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	own.Listener = name
	logger := l.cfg.Logger
	if name != "" {
		logger = logger.With("listener", name)
	}
	shared := relisten.New(ln)
	defer func() { err = errors.Join(err, shared.Close()) }()
	for err == nil && ctx.Err() == nil {
		required := n.RequiredAuthentication(name)
		policy, _ := inheritedPolicy(required) // the error is logged below
		switch problem := checkInheritance(own, required); {
		case problem != nil && o.NoAuthentication && policy != nil:
			logger.Warn("kafka: rejecting all clients until the other nodes have turned authentication off too", "required_by_node", required.Node)
		case problem != nil && o.NoAuthentication:
			logger.Warn("kafka: accepting clients without a certificate, although other nodes still require one", "required_by_node", required.Node)
		case problem != nil && policy != nil:
			logger.Error("kafka: rejecting all clients until this node is restarted with the cluster's authentication settings", "err", problem)
		case problem != nil:
			logger.Error("kafka: accepting clients without a certificate until this node is restarted with the cluster's TLS settings", "err", problem)
		case policy != nil:
			logger.Info("kafka: clients must authenticate; settings inherited from the cluster", "from_node", required.Node)
		}
		serving, stop := context.WithCancel(ctx)
		var watcher sync.WaitGroup
		watcher.Go(func() {
			defer stop()
			awaitOtherPolicy(serving, n, own, required)
		})
		err = l.serveKafka(serving, shared.Next(), name, policy, opts)
		stop()
		watcher.Wait()
		if err == nil && ctx.Err() == nil && policy != nil && n.RequiredAuthentication(name).Mode == cluster.AuthNone {
			logger.Warn("kafka: authentication was turned off in the cluster; accepting all clients")
		}
	}
	return err
}

// awaitOtherPolicy blocks until the cluster's requirement for this node changes or ctx is done.
func awaitOtherPolicy(ctx context.Context, n *cluster.Node, own, served cluster.Authentication) {
	effective := func(a cluster.Authentication) [2]string {
		if a.Mode == cluster.AuthNone {
			a.Mode = own.Mode // the node's own certificate requirement is not a change
		}
		return [2]string{string(a.Mode), a.Policy}
	}
	for {
		changed := n.ConfigsChanged() // subscribe before reading, so that no change is missed
		if effective(n.RequiredAuthentication(own.Listener)) != effective(served) {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

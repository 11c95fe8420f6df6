package replication

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/kafka"
)

// listeners are the client listeners of a node that has its engine.
type listeners struct {
	cfg    *Config
	log    plug.Log
	engine *cluster.Node
	users  *access.Book
}

// declareAll declares the authentication of all listeners, and checks that each can enforce the cluster's.
func (ls *listeners) declareAll(ctx context.Context) (plug.Inherits, error) {
	named := func(name string, err error) error {
		if name == "" {
			return err
		}
		return fmt.Errorf("listener %q: %w", name, err)
	}
	names := ls.cfg.listenerNames()
	all := make([]*clientauth.Listener, len(names))
	for i, name := range names {
		var err error
		all[i], err = ls.declare(ctx, name)
		if err != nil {
			return nil, named(name, err)
		}
	}
	// A listener inherits from those that follow it too, so all have declared before any is checked.
	for i, name := range names {
		if err := all[i].Check(ls.cfg.kafkaOptions().NoAuthentication); err != nil {
			return nil, named(name, err)
		}
	}
	if ls.engine.Parts.Declarations.Required("").Mode == access.AuthAccess {
		// A backup has the requirement, but not the secret with which nodes meet it.
		if err := ls.users.MakeSecret(ctx); err != nil {
			return nil, err
		}
	}
	return all[0].Inherits, nil
}

// declare stores a listener's initial admin user, and declares its authentication to the cluster.
func (ls *listeners) declare(ctx context.Context, name string) (*clientauth.Listener, error) {
	opts, err := ls.cfg.listenerOptions(name)
	if err != nil {
		return nil, err
	}
	o := kafka.Apply(kafka.Options{}, opts)
	if o.Access != nil && ls.users.Secret() == "" {
		if err := ls.engine.Core.AwaitFounders(ctx); err != nil {
			return nil, err
		}
	}
	if err := ls.log.Host.EnsureAdmin(ctx, &o); err != nil {
		return nil, err
	}
	auth, err := ls.authentication(name, o)
	if err != nil {
		return nil, err
	}
	return auth, auth.Declare(ctx)
}

func (ls *listeners) authentication(name string, o kafka.Options) (*clientauth.Listener, error) {
	var declarations clientauth.Declarations = ls.engine.Parts.Declarations
	if o.NoAuthentication {
		declarations = listen.Waived{Declarations: ls.engine.Parts.Declarations}
	}
	return clientauth.NewListener(clientauth.Options{
		Name:         name,
		Kafka:        o.Security(),
		Declarations: declarations,
		Changed:      ls.engine.ConfigsChanged,
		Logger:       ls.log.Machine.Logger,
	})
}

// serve serves one of the listeners.
func (ls *listeners) serve(ctx context.Context, name string, ln net.Listener) error {
	opts, err := ls.cfg.listenerOptions(name)
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	auth, err := ls.authentication(name, kafka.Apply(kafka.Options{}, opts))
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	configure := func(o *kafka.Options) { *o = kafka.Apply(*o, opts) }
	return auth.Serve(ctx, ln, func(ctx context.Context, ln net.Listener, inherited *access.Policy) error {
		return ls.log.Host.ServeKafka(ctx, ln, name, inherited, configure)
	})
}

// clusterListeners converts c.Listeners. Names are in lower case from here on.
func (c *Config) clusterListeners() (all []core.Listener) {
	for _, l := range c.Listeners {
		all = append(all, core.Listener{Name: strings.ToLower(l.Name), Addr: l.Addr, Listen: cmp.Or(l.Listen, l.Addr)})
	}
	return all
}

// listenerNames returns the names of all client listeners. The first is "", for the listener at ClientAddr.
func (c *Config) listenerNames() []string {
	names := []string{""}
	for _, l := range c.clusterListeners() {
		names = append(names, l.Name)
	}
	return names
}

// policies returns the access policies of the client listeners that have one.
func (c *Config) policies() []*access.Policy {
	all := []*access.Policy{c.kafkaOptions().Access}
	for _, l := range c.Listeners {
		all = append(all, kafka.Apply(kafka.Options{}, l.Kafka).Access)
	}
	return slices.DeleteFunc(all, func(p *access.Policy) bool { return p == nil })
}

// listenerOptions returns the options of one of c.Listeners or, for the name "", of the listener at
// ClientAddr.
func (c *Config) listenerOptions(name string) (opts []leat.KafkaOption, err error) {
	if c.Insecure {
		opts = append(opts, leat.WithKafkaInsecure())
	}
	for _, l := range c.Listeners {
		if strings.EqualFold(l.Name, name) {
			return append(opts, l.Kafka...), nil
		}
	}
	opts = append(opts, leat.WithKafkaAdvertised(c.ClientAddr))
	if c.TLS != nil {
		cfg, err := listen.TLSConfig(c.TLS)
		if err != nil {
			return nil, fmt.Errorf("leat: Config.Cluster.TLS (--tls-cert, --tls-key, --raft-tls-ca): %w", err)
		}
		opts = append(opts, leat.WithKafkaTLS(cfg), func(o *kafka.Options) {
			o.HasNodeCertificate = func(client *tls.ConnectionState) bool { return listen.HasNodeCertificate(c.TLS, client) }
		})
	}
	return append(opts, c.Kafka...), nil
}

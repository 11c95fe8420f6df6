package leat

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/dial/server"
	"github.com/leatlog/leat/internal/directory/dirsocket"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/kafkabackend"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/producers"
	"github.com/leatlog/leat/internal/wire/properties"
)

// serveDetached implements ServeKafka.
func (in *instance) serveDetached(ctx context.Context, ln net.Listener, opts []KafkaOption) error {
	if ln == nil {
		if err := in.beginLocal(ctx); err != nil {
			return err
		}
		in.end()
		return errors.New("leat: ServeKafka: the listener is nil")
	}
	serve := func(ctx context.Context, ln net.Listener, inherited *access.Policy) error {
		return in.serveKafka(ctx, ln, "", inherited, opts)
	}
	if _, ok := ln.(clientauth.InProcess); ok {
		return serve(ctx, ln, nil)
	}
	auth, err := in.declareListener(ctx, ln.Addr(), opts)
	if err != nil {
		return abandonListener(ctx, ln, err)
	}
	return auth.Serve(ctx, ln, serve)
}

// declareListener checks the options of ServeKafka, and stores the authentication that they require.
func (in *instance) declareListener(ctx context.Context, addr net.Addr, opts []KafkaOption) (*clientauth.Listener, error) {
	if err := in.beginLocal(ctx); err != nil {
		return nil, err
	}
	defer in.end()
	o := kafka.Apply(kafka.Options{Logger: in.cfg.Logger}, opts)
	if o.Access != nil && o.NoAuthentication {
		return nil, &ConfigError{Property: "KafkaOption", Value: "WithKafkaNoAuthentication", Rule: "must not be combined with WithKafkaAccess"}
	}
	tcp, _ := addr.(*net.TCPAddr)
	_, unix := addr.(*net.UnixAddr)
	local := unix || (tcp != nil && tcp.IP.IsLoopback())
	if !local && clientauth.HasTLSAlone(o.Security()) {
		return nil, fmt.Errorf("%w (%s): %s", ErrInsecureListener, addr, clientauth.TLSAloneRule)
	}
	if err := in.ensureAdmin(ctx, &o); err != nil { // first, so that a listener that nobody could log in to locks nobody out
		return nil, err
	}
	auth, err := clientauth.NewListener(clientauth.Options{
		Kafka:        o.Security(),
		Declarations: in.authentication,
		Changed:      in.engine.ConfigsChanged,
		Logger:       in.cfg.Logger,
		Detached:     true,
	})
	if err != nil {
		return nil, err
	}
	if err := auth.Declare(ctx); err != nil {
		return nil, in.mapError(err)
	}
	return auth, in.mapError(auth.Check(false))
}

// abandonListener closes a listener that cannot be served because of err.
func abandonListener(ctx context.Context, ln net.Listener, err error) error {
	if ctx != nil && errors.Is(err, ctx.Err()) {
		err = nil // same result as if ctx had ended while serving
	}
	return errors.Join(err, ln.Close())
}

// serveKafka serves a listener with the name of a KafkaListener and the policy that it has inherited, if any.
func (in *instance) serveKafka(ctx context.Context, ln net.Listener, name string, inherited *access.Policy, opts []KafkaOption) error {
	s, err := in.newKafkaServer(ctx, name, inherited, opts)
	if err != nil {
		return abandonListener(ctx, ln, err)
	}
	defer in.release(s)
	defer close(s.ended)
	err = s.server.Serve(in.labels.With(ctx), ln)
	if err == nil && ctx.Err() == nil {
		err = ErrClosed
	}
	return err
}

// kafkaServer is a listener that is closed with its Log.
type kafkaServer struct {
	server *kafka.Server
	dialed server.Listener // nil without WithKafkaDial
	ended  chan struct{}   // closed by ServeKafka when Serve has returned
}

var _ child = (*kafkaServer)(nil)

func (s *kafkaServer) closeWithLog() error {
	s.server.Close()
	<-s.ended
	return nil
}

func (in *instance) newKafkaServer(ctx context.Context, name string, inherited *access.Policy, opts []KafkaOption) (*kafkaServer, error) {
	if err := in.beginLocal(ctx); err != nil {
		return nil, err
	}
	defer in.end()
	o := kafka.Apply(kafka.Options{Logger: in.cfg.Logger}, opts)
	if err := in.ensureAdmin(ctx, &o); err != nil {
		return nil, err
	}
	if inherited != nil {
		o.Access = inherited
	}
	o.Meter, o.Limits = in.kafkaMeter(), in.scaleLimits(o.Limits)
	s := &kafkaServer{ended: make(chan struct{})}
	s.dialed, _ = o.Dial.(server.Listener)
	if s.dialed != nil {
		s.dialed.Init(in.dialServerOptions())
	}
	var err error
	s.server, err = kafka.NewServer(in.newKafkaBackend(name), o)
	if err != nil {
		return nil, fmt.Errorf("leat: %w", err)
	}
	return s, in.adopt(s)
}

// scaleLimits derives the unset limits from an explicit memory budget. A container's limit does not lower them, because
// the clients of a running system may need large requests.
func (in *instance) scaleLimits(k kafka.Limits) kafka.Limits {
	const requestBytesMin = 24 << 20 // for the largest batch that another node forwards, with the rest of its dispatch
	budget := in.memory
	if in.cfg.MemoryBudget != 0 && budget < memory.Default {
		k.RequestBytes = cmp.Or(k.RequestBytes, max(budget.Scale(100<<20), requestBytesMin))
		k.MemoryBytes = cmp.Or(k.MemoryBytes, max(int64(budget), 2*int64(max(k.RequestBytes, k.FetchBytes)), k.MemoryBytesPerAddr))
	}
	return k
}

func (in *instance) newKafkaBackend(listener string) kafka.Backend {
	node := plug.NodeOf(in.cfg.Cluster)
	var settings, defaults iter.Seq2[string, string]
	if node != nil {
		settings, defaults = node.Properties(), node.DefaultProperties()
	}
	return kafkabackend.New(kafkabackend.Options{
		Admin:                in.admin,
		Calls:                in.calls,
		Engine:               in.engine,
		Store:                in.store,
		Book:                 in.accessCache,
		Clock:                in.cfg.Clock,
		Guard:                in.clock,
		ProducerIDs:          in.producerIDs,
		Groups:               in.groups,
		GroupConfig:          (*groupconfig.Config)(&in.cfg.Groups),
		Transactions:         in.transactions,
		Maintenance:          in.maintenance,
		Tables:               in.tables,
		Updates:              in.updates,
		Queues:               in.queueAdmin,
		DeadLetters:          in.deadLetters,
		Operator:             &in.operations,
		Remote:               in.remote,
		Alerts:               in.log.Alerts,
		Authentication:       func() access.Authentication { return in.authentication.Required("") },
		Dir:                  in.cfg.Dir,
		ReadOnly:             in.cfg.ReadOnly,
		DisableTopicDeletion: in.cfg.DisableTopicDeletion,
		Policy:               in.policy,
		Settings:             func() map[string]string { return brokerProperties(in.effectiveConfig(), settings) },
		DefaultSettings:      brokerProperties(Config{Dir: in.cfg.Dir}.withDefaults(), defaults),
	}, listener)
}

// brokerProperties returns the settings of cfg that DescribeConfigs reports, by Kafka's property name. node has those of a
// cluster node, or is nil.
func brokerProperties(cfg Config, node iter.Seq2[string, string]) map[string]string {
	defaults := cfg.TopicDefaults.internal().WithDefaults()
	cfg.TopicDefaults.Partitions = defaults.Partitions
	cfg.ProducerIDExpiration = cmp.Or(cfg.ProducerIDExpiration, db.DefaultProducerIDExpiration)
	cfg.MaxTransactionTimeout = cmp.Or(cfg.MaxTransactionTimeout, txn.DefaultMaxTimeout)
	cfg.Groups.MaxMembers = cmp.Or(cfg.Groups.MaxMembers, coordinator.DefaultGroupMaxSize)
	cfg.Groups.InitialRebalanceDelay = cmp.Or(cfg.Groups.InitialRebalanceDelay, coordinator.DefaultInitialRebalanceDelay)
	all := map[string]string{"broker.rack": ""} // tools ask every broker for its rack
	if node != nil {
		cfg.ProducerIDExpiration = producers.ReplicatedExpiration
		maps.Insert(all, node)
	}
	maps.Insert(all, properties.Describe("", cfg))
	for name, value := range defaults.Written() {
		if p := properties.Topic(name); p.Node != "" {
			all[p.Node] = value
		}
	}
	return all
}

// effectiveConfig returns the Log's config with the deletion policy in force.
func (in *instance) effectiveConfig() Config {
	c, p := in.cfg, in.policy.Effective()
	c.TopicDefaults = publicTopicConfig(&p.Topics)
	c.Groups.OffsetsRetention = p.OffsetsRetention
	c.ProducerIDExpiration = p.ProducerIDExpiration
	c.RetentionCheckInterval, c.CompactionInterval = p.RetentionInterval, p.CompactionInterval
	return c.withDefaults()
}

// errNoAdmin is returned for a listener that no user could administer.
var errNoAdmin = fmt.Errorf("leat: WithKafkaAccess: %w: set KafkaAccess.Admin (--admin) to a user name and password", access.ErrNoAdmin)

// ensureAdmin stores the initial admin user and checks that an administrator can authenticate.
func (in *instance) ensureAdmin(ctx context.Context, o *kafka.Options) error {
	if o.Access == nil {
		return nil
	}
	if o.Access.Err != nil {
		return o.Validate()
	}
	switch err := in.accessCache.EnsureAdmin(ctx, o.Access, o.TLS != nil && o.TLS.ClientAuth != tls.NoClientCert, in.cfg.Logger); {
	case errors.Is(err, access.ErrNoAdmin):
		return errNoAdmin
	case err != nil:
		return fmt.Errorf("leat: %w", in.mapError(err))
	}
	return nil
}

func (in *instance) dialServerOptions() server.Options {
	return server.Options{
		Engine:               in.engine,
		Store:                in.store,
		Topics:               in.admin,
		Operator:             &in.operations,
		Groups:               in.groups,
		Updates:              in.updates,
		Workers:              in.workers,
		Shares:               in.shares,
		Calls:                in.calls,
		Guard:                in.clock,
		Logger:               in.cfg.Logger,
		Ready:                in.log.Ready,
		GroupConfig:          (*groupconfig.Config)(&in.cfg.Groups),
		ReadOnly:             in.cfg.ReadOnly,
		DisableTopicDeletion: in.cfg.DisableTopicDeletion,
	}
}

// serveSocket serves the directory's sockets. Close waits for their removal before it unlocks the directory.
func (in *instance) serveSocket(ctx context.Context) error {
	ln, err := in.listenInDir(dirsocket.Kafka)
	if err != nil {
		return err
	}
	s, err := in.newKafkaServer(ctx, "", nil, []KafkaOption{WithKafkaAdvertised(dirsocket.Addr), WithKafkaDial()})
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	report := func(err error) {
		if err != nil {
			in.cfg.Logger.Error("serving the directory's socket failed", "dir", in.cfg.Dir, "err", err)
		}
	}
	go func() {
		defer close(s.ended)
		report(errors.Join(s.server.Serve(in.labels.With(context.Background()), ln), ln.Close()))
	}()
	if in.engine.Membership() == nil {
		return nil
	}
	nodes, err := in.listenInDir(dirsocket.Nodes)
	if err == nil {
		nodes = dirsocket.LogFailures(nodes, in.cfg.Logger)
		in.calls.Go(func() { report(dirsocket.Relay(in.calls.Stopping(), nodes, in.log.DialNode)) })
	}
	return err
}

// listenInDir also works on a full disk, where the operator needs the socket to free space.
func (in *instance) listenInDir(name dirsocket.Name) (ln net.Listener, _ error) {
	err := in.store.WithReserve(func() (err error) {
		ln, err = dirsocket.Listen(in.cfg.Dir, name)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("leat: %w", err)
	}
	return ln, nil
}

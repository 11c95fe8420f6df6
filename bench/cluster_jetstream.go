package bench

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// jetStreamCluster runs three NATS JetStream servers in this process. Each partition is a stream
// with three replicas and one subject.
func jetStreamCluster(mode jetStreamMode) System {
	s := jetStream(mode)
	s.Open = func(ctx context.Context, cfg Config) (Instance, error) {
		return openJetStreamCluster(ctx, cfg, mode)
	}
	return s
}

// jetStreamClusterInstance embeds a jetStreamInstance for its first server.
type jetStreamClusterInstance struct {
	*jetStreamInstance
	servers []*server.Server
}

func openJetStreamCluster(ctx context.Context, cfg Config, mode jetStreamMode) (_ Instance, err error) {
	addrs, err := freeAddrs(clusterNodes)
	if err != nil {
		return nil, err
	}
	var routes []*url.URL
	for _, a := range addrs {
		routes = append(routes, &url.URL{Scheme: "nats-route", Host: a})
	}
	in := &jetStreamClusterInstance{}
	defer func() {
		if err != nil {
			err = errors.Join(err, in.Close())
		}
	}()
	for i, route := range routes {
		dir, err := nodeDir(cfg.Dir, i+1)
		if err != nil {
			return nil, err
		}
		port, err := strconv.Atoi(route.Port())
		if err != nil {
			return nil, err
		}
		s, err := server.NewServer(&server.Options{
			ServerName: fmt.Sprintf("bench%d", i+1),
			Host:       "127.0.0.1",
			Port:       server.RANDOM_PORT,
			Cluster:    server.ClusterOpts{Name: "bench", Host: "127.0.0.1", Port: port},
			Routes:     routes,
			JetStream:  true,
			StoreDir:   dir,
			SyncAlways: mode == jetStreamFsync,
			NoLog:      true,
			NoSigs:     true,
		})
		if err != nil {
			return nil, err
		}
		s.Start()
		in.servers = append(in.servers, s)
	}
	in.jetStreamInstance = &jetStreamInstance{server: in.servers[0], partitions: cfg.Partitions, mode: mode}
	ctx, cancel := context.WithTimeout(ctx, 4*jetStreamTimeout)
	defer cancel()
	for _, s := range in.servers {
		if !s.ReadyForConnections(jetStreamTimeout) {
			return nil, errors.New("jetstream: timed out waiting for the server to accept connections")
		}
	}
	in.url = in.server.ClientURL()
	if err := in.awaitPeers(ctx); err != nil {
		return nil, err
	}
	nc, js, err := in.connect()
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	for i := range cfg.Partitions {
		if err := createReplicated(ctx, js, mode.stream(i, clusterNodes)); err != nil {
			return nil, err
		}
	}
	return in, nil
}

// awaitPeers waits until the cluster has a leader that knows all servers.
func (in *jetStreamClusterInstance) awaitPeers(ctx context.Context) error {
	for {
		for _, s := range in.servers {
			if s.JetStreamIsLeader() && len(s.JetStreamClusterPeers()) == len(in.servers) {
				return nil
			}
		}
		if err := wait(ctx); err != nil {
			return fmt.Errorf("jetstream: the servers did not form a cluster: %w", err)
		}
	}
}

// createReplicated creates a stream with three replicas. It retries, because placement can fail
// just after the cluster has formed.
func createReplicated(ctx context.Context, js jetstream.JetStream, stream jetstream.StreamConfig) error {
	for {
		_, err := js.CreateOrUpdateStream(ctx, stream)
		var apiErr *jetstream.APIError
		if err == nil {
			return nil
		}
		if !errors.As(err, &apiErr) {
			return fmt.Errorf("jetstream: stream %s: %w", stream.Name, err)
		}
		if pauseErr := wait(ctx); pauseErr != nil {
			return fmt.Errorf("jetstream: stream %s: %w", stream.Name, errors.Join(err, pauseErr))
		}
	}
}

// NewSyncProducer connects to each server and assigns the writers to the connections round-robin.
// Writer i publishes to stream i modulo the number of streams.
func (in *jetStreamClusterInstance) NewSyncProducer(context.Context, int) (SyncProducer, error) {
	p := &jetStreamClusterSyncProducer{}
	for _, s := range in.servers {
		nc, err := nats.Connect(s.ClientURL())
		if err != nil {
			return nil, errors.Join(err, p.Close())
		}
		js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(jetStreamTimeout))
		if err != nil {
			nc.Close()
			return nil, errors.Join(err, p.Close())
		}
		p.each = append(p.each, &jetStreamSyncProducer{conn: nc, js: js, subjects: in.subjects()})
	}
	return p, nil
}

func (in *jetStreamClusterInstance) Close() error {
	for _, s := range in.servers {
		s.Shutdown()
	}
	for _, s := range in.servers {
		s.WaitForShutdown()
	}
	return nil
}

type jetStreamClusterSyncProducer struct{ each []*jetStreamSyncProducer }

func (p *jetStreamClusterSyncProducer) SendSync(ctx context.Context, writer int, value []byte) error {
	return p.each[writer%len(p.each)].SendSync(ctx, writer, value)
}

func (p *jetStreamClusterSyncProducer) Close() error {
	var errs []error
	for _, one := range p.each {
		errs = append(errs, one.Close())
	}
	return errors.Join(errs...)
}

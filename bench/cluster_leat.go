package bench

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication"
)

// leatCluster is a cluster of three Logs with default settings: a record is acknowledged after at
// least two nodes have fsynced it.
func leatCluster() System {
	return System{
		Name:        "leat",
		Persistent:  true,
		Partitioned: true,
		Tails:       true,
		Open:        openLeatCluster,
	}
}

// envLog enables node logging to stderr.
const envLog = "LEAT_BENCH_LOG"

// leatNode returns the configuration of one node.
func leatNode(dir string, id uint64, raft, client string, seeds map[uint64]string) leat.Config {
	cfg := leat.Config{Dir: dir, Cluster: &replication.Config{
		NodeID:     id,
		RaftAddr:   raft,
		ClientAddr: client,
		Seeds:      seeds,
	}}
	if os.Getenv(envLog) == "1" {
		cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("n", id)
	}
	return cfg
}

// leatNodes returns the configurations of a cluster of n nodes, with directories below dir.
func leatNodes(dir string, n int) ([]leat.Config, error) {
	addrs, err := freeAddrs(2 * n)
	if err != nil {
		return nil, err
	}
	seeds := make(map[uint64]string)
	for i := range n {
		seeds[uint64(i+1)] = addrs[2*i]
	}
	var all []leat.Config
	for i := range n {
		own, err := nodeDir(dir, i+1)
		if err != nil {
			return nil, err
		}
		all = append(all, leatNode(own, uint64(i+1), addrs[2*i], addrs[2*i+1], seeds))
	}
	return all, nil
}

type leatClusterInstance struct {
	logs []*leat.Log
}

func openLeatCluster(ctx context.Context, cfg Config) (_ Instance, err error) {
	nodes, err := leatNodes(cfg.Dir, clusterNodes)
	if err != nil {
		return nil, err
	}
	in := &leatClusterInstance{logs: make([]*leat.Log, len(nodes))}
	defer func() {
		if err != nil {
			err = errors.Join(err, in.Close())
		}
	}()
	if err := in.openAll(ctx, nodes); err != nil {
		return nil, err
	}
	_, err = in.logs[0].CreateTopic(ctx, Topic, leat.TopicConfig{Partitions: cfg.Partitions, ReplicationFactor: clusterNodes})
	if err != nil && !errors.Is(err, leat.ErrTopicExists) {
		return nil, err
	}
	for _, l := range in.logs {
		if err := awaitTopic(ctx, l, Topic); err != nil {
			return nil, err
		}
	}
	return in, awaitPreferred(ctx, in.logs[0])
}

// openAll opens the nodes concurrently, because they wait for each other. If one fails, the others
// are canceled.
func (in *leatClusterInstance) openAll(ctx context.Context, nodes []leat.Config) error {
	ctx, cancel := context.WithTimeout(ctx, clusterOpenTimeout)
	defer cancel()
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i := range nodes {
		wg.Go(func() {
			in.logs[i], errs[i] = leat.Open(ctx, nodes[i])
			if errs[i] != nil {
				cancel()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// clusterOpenTimeout bounds how long nodes may wait for each other.
const clusterOpenTimeout = time.Minute

// clusterPoll is the polling interval for conditions that have no notification.
const clusterPoll = 10 * time.Millisecond

// awaitTopic waits until a node knows a topic.
func awaitTopic(ctx context.Context, l *leat.Log, topic string) error {
	for {
		_, err := l.Topic(ctx, topic)
		if !errors.Is(err, leat.ErrUnknownTopic) {
			return err
		}
		if err := wait(ctx); err != nil {
			return err
		}
	}
}

// awaitPreferred waits until every data shard has its preferred leader and none is moving.
func awaitPreferred(ctx context.Context, l *leat.Log) error {
	for {
		info, err := l.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		settled := true
		for _, s := range info.Shards {
			if s.Kind != "metadata" && (s.Leader == 0 || s.Leader != s.Preferred || s.Moving) {
				settled = false
			}
		}
		if settled {
			return nil
		}
		if err := wait(ctx); err != nil {
			return fmt.Errorf("waiting for preferred leaders: %w", err)
		}
	}
}

func wait(ctx context.Context) error {
	select {
	case <-time.After(clusterPoll):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (in *leatClusterInstance) NewProducer(ctx context.Context, goal Goal) (Producer, error) {
	return leatInstance{log: in.logs[0]}.NewProducer(ctx, goal)
}

func (in *leatClusterInstance) NewConsumer(ctx context.Context) (Consumer, error) {
	return leatInstance{log: in.logs[0]}.NewConsumer(ctx)
}

// NewSyncProducer gives each writer its own producer, spread round-robin over the nodes, and its
// own partition if there are enough.
func (in *leatClusterInstance) NewSyncProducer(ctx context.Context, writers int) (SyncProducer, error) {
	t, err := in.logs[0].Topic(ctx, Topic)
	if err != nil {
		return nil, err
	}
	p := &leatClusterSyncProducer{partitions: int32(t.NumPartitions())}
	for i := range writers {
		producer, err := in.logs[i%len(in.logs)].NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		if err != nil {
			return nil, errors.Join(err, p.Close())
		}
		p.producers = append(p.producers, producer)
	}
	return p, nil
}

// storage returns the total bytes that the nodes have written to write-ahead logs and to sstables.
func (in *leatClusterInstance) storage() (wal, tables int64) {
	for _, l := range in.logs {
		m := l.Metrics().Storage
		wal += m.WALBytes
		tables += m.FlushedBytes + m.CompactedBytes
	}
	return wal, tables
}

func (in *leatClusterInstance) Close() error {
	errs := make([]error, len(in.logs))
	var wg sync.WaitGroup
	for i, l := range in.logs {
		if l != nil {
			wg.Go(func() { errs[i] = l.Close() })
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

type leatClusterSyncProducer struct {
	producers  []*leat.Producer
	partitions int32
}

func (p *leatClusterSyncProducer) SendSync(ctx context.Context, writer int, value []byte) error {
	_, err := p.producers[writer].ProduceSync(ctx, leat.Record{
		Topic:     Topic,
		Partition: int32(writer) % p.partitions,
		Value:     value,
	})
	return err
}

func (p *leatClusterSyncProducer) Close() error {
	var errs []error
	for _, producer := range p.producers {
		errs = append(errs, producer.Close())
	}
	return errors.Join(errs...)
}

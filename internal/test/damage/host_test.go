package damage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

const (
	dir = simcluster.Dir
	// valueLogBytes is the batch size from which batches go to the value log.
	valueLogBytes = 2000
	// reopenDelay is the host's pause before it reopens a Log.
	reopenDelay = 200 * time.Millisecond
)

// A host runs a standalone Log or the nodes of a cluster.
type host struct {
	replicas int // as in imageKey
	net      *faultnet.Network
	logger   *slog.Logger
	remote   *leat.RemoteConfig
	nodes    []*node
}

func newHost(replicas int) *host {
	h := &host{replicas: replicas, net: faultnet.New(1), logger: slog.New(slog.DiscardHandler)}
	if *logsFlag {
		h.logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	h.addNode()
	if replicas > 0 {
		h.addNode()
		h.addNode()
	}
	return h
}

func (h *host) addNode() *node {
	id := len(h.nodes) + 1
	n := &node{host: h, id: id, disk: faultdisk.New(uint64(id)), net: h.net.Node(simcluster.HostName(id))}
	h.nodes = append(h.nodes, n)
	return n
}

// start starts all nodes, and waits until each is open or has failed to open, or for callTimeout.
func (h *host) start() {
	for _, n := range h.nodes {
		n.start()
	}
	deadline := time.Now().Add(callTimeout)
	synctest.Wait()
	for slices.ContainsFunc(h.nodes, (*node).isOpening) && time.Now().Before(deadline) {
		time.Sleep(20 * time.Millisecond)
	}
}

func (h *host) stop() {
	var all sync.WaitGroup
	for _, n := range h.nodes {
		all.Go(n.stop)
	}
	all.Wait()
}

// awaitLeaders waits until every shard is led by its preferred leader, and all nodes are ready.
func (h *host) awaitLeaders(ctx context.Context) error {
	return h.awaitShards(ctx, func(s leat.ShardInfo) bool { return s.Leader != 0 && (s.Kind == "metadata" || s.Leader == s.Preferred) })
}

// awaitShards waits until all shards meet a condition, and all nodes are ready.
func (h *host) awaitShards(ctx context.Context, ok func(leat.ShardInfo) bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		var err error
		for _, n := range h.nodes {
			err = errors.Join(err, n.checkShards(ctx, ok))
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
}

// alarmed reports whether an operator can see that something is wrong.
func (h *host) alarmed() bool {
	return slices.ContainsFunc(h.nodes, func(n *node) bool {
		l, err := n.log()
		return err != nil || len(l.Alerts()) > 0
	})
}

// stops returns how often Logs have stopped or failed to open.
func (h *host) stops() (total int64) {
	for _, n := range h.nodes {
		total += n.stops.Load()
	}
	return total
}

// A node is a machine whose program reopens its Log after ErrStorageFailed.
type node struct {
	host *host
	id   int
	disk *faultdisk.Disk
	net  *faultnet.Node
	join bool
	// holdCompactions keeps Pebble from compacting. It ends when the Log stops.
	holdCompactions atomic.Bool
	stops           atomic.Int64
	crash           *crashPoint // nil unless the case has a crash

	cancel  context.CancelFunc // ends the program; nil if it is not running
	program sync.WaitGroup

	mu    sync.Mutex
	open  *leat.Log
	store *store.Store
	down  error // why open is nil
}

var errOpening = errors.New("the Log is opening")

// An openError is an error of Open after which the program gives up.
type openError struct{ error }

func (e openError) Unwrap() error { return e.error }

func (n *node) config() leat.Config {
	cfg := seam.With(leat.Config{
		Dir: dir, Logger: n.host.logger, Remote: n.host.remote, Encryption: testenv.Encryption(),
		// Without caches, every read reaches the disk.
		MemoryBudget: 16 << 20, MemTableBytes: 1 << 20, CacheBytes: 1, TailCacheBytes: 1,
		// The steps of a case run this work, so that the model knows what it removes.
		RetentionCheckInterval: seam.OnDemand, CompactionInterval: seam.OnDemand, ScrubBytesPerSecond: -1,
		Groups: leat.GroupsConfig{OffsetsPartitions: 1},
	}, seam.Machine{
		FS: n.disk.FS(), Network: n.net.Process(), ApartBytes: valueLogBytes, HoldCompactions: n.holdCompactions.Load,
		RaftLogEntries: 64, // a new replica needs a snapshot
	})
	if n.host.replicas == 0 {
		return cfg
	}
	seeds := make(map[uint64]string)
	for id := 1; id <= 3; id++ {
		seeds[uint64(id)] = simcluster.Address(id, simcluster.RaftPort)
	}
	cfg.Cluster = &replication.Config{
		NodeID: uint64(n.id), Seeds: seeds, Join: n.join, Insecure: true,
		RaftAddr: simcluster.Address(n.id, simcluster.RaftPort), ClientAddr: n.clientAddr(),
		HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout, CloseTimeout: time.Second,
		ReplicationFactor: n.host.replicas, ShardsPerFactor: 1,
	}
	return cfg
}

func (n *node) clientAddr() string { return simcluster.Address(n.id, simcluster.ClientPort) }

func (n *node) start() {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	n.set(nil, errOpening)
	n.program.Go(func() {
		for n.runOnce(ctx) {
			time.Sleep(reopenDelay)
		}
	})
}

func (n *node) stop() {
	if n.cancel != nil {
		n.cancel()
		n.program.Wait()
		n.cancel = nil
	}
}

// runOnce opens the Log, and closes it when it fails or ctx ends. It reports whether to open it again.
func (n *node) runOnce(ctx context.Context) (again bool) {
	running, end := context.WithCancel(ctx)
	defer end()
	cfg := n.config()
	cfg.Hooks.StorageFailed = func(error) { end() }
	seam.Of(&cfg).StoreOpened = func(s *store.Store) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.store = s
	}
	var l *leat.Log
	var err error
	crashed := n.crash.during(n, end, func() { l, err = leat.Open(running, cfg) })
	if err == nil {
		if !crashed {
			n.set(l, nil)
			n.serve(running, l)
			n.set(nil, errOpening)
		}
		err = l.Close()
	} else if running.Err() == nil && !errors.Is(err, leat.ErrStorageFailed) {
		n.host.logger.Info("host: Open has failed", "node", n.id, "err", err.Error())
		n.stops.Add(1)
		n.set(nil, openError{err})
		return false
	}
	if ctx.Err() != nil {
		return false
	}
	n.host.logger.Info("host: reopening", "node", n.id, "err", fmt.Sprint(err))
	n.stops.Add(1)
	n.holdCompactions.Store(false)
	return true
}

// serve serves Kafka clients until ctx ends.
func (n *node) serve(ctx context.Context, l *leat.Log) {
	if n.host.replicas == 0 {
		ln, err := n.net.Listen(n.clientAddr())
		if err != nil {
			panic(err)
		}
		defer ln.Close()
		_ = l.ServeKafka(ctx, ln, leat.WithKafkaInsecure()) // after a failure, the requests of the case fail too
	}
	<-ctx.Done()
}

func (n *node) set(l *leat.Log, down error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open, n.down = l, down
}

// log returns the Log, or why it is not open.
func (n *node) log() (*leat.Log, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.open, n.down
}

func (n *node) isOpening() bool {
	_, err := n.log()
	return err == errOpening
}

func (n *node) currentStore() *store.Store {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.store
}

// flush flushes the memtables, and waits for the compactions that follow.
func (n *node) flush() error {
	err := n.currentStore().Flush()
	synctest.Wait()
	return err
}

func (n *node) checkShards(ctx context.Context, ok func(leat.ShardInfo) bool) error {
	l, err := n.log()
	if err != nil {
		return err
	}
	if err := l.Ready(ctx); err != nil || n.host.replicas == 0 {
		return err
	}
	info, err := l.ClusterInfo(ctx)
	for _, s := range info.Shards {
		if !ok(s) {
			return fmt.Errorf("a shard has the leader %d and the replicas %v", s.Leader, s.Replicas)
		}
	}
	return err
}

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/replication"
)

// diskCluster is a cluster whose disks a test can modify while the nodes are stopped.
type diskCluster struct {
	t     *testing.T
	net   *faultnet.Network
	disks map[int]*faultdisk.Disk
	seeds map[uint64]string
	tune  func(*leat.Config)

	mu    sync.Mutex
	logs  map[int]*leat.Log
	nodes sync.Map // the last opened seam.Node, by id
}

const diskClusterDir = "/leat"

// newDiskCluster opens a cluster of n nodes, and waits until all know each other.
func newDiskCluster(t *testing.T, n int, tune func(*leat.Config)) *diskCluster {
	t.Helper()
	i := &diskCluster{t: t, net: faultnet.New(1), disks: make(map[int]*faultdisk.Disk), seeds: make(map[uint64]string), tune: tune, logs: make(map[int]*leat.Log)}
	var ids []int
	for id := 1; id <= n; id++ {
		i.seeds[uint64(id)] = fmt.Sprintf("node%d:7001", id)
		ids = append(ids, id)
	}
	t.Cleanup(func() {
		var all []int
		for id := range i.logs {
			all = append(all, id)
		}
		i.stop(all...)
	})
	require.NoError(t, i.start(ids...))
	for _, l := range i.logs {
		require.Eventually(t, func() bool {
			info, err := l.ClusterInfo(t.Context())
			return err == nil && len(info.Nodes) == n && !slices.ContainsFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.State != "active" })
		}, time.Minute, 10*time.Millisecond)
	}
	return i
}

func (i *diskCluster) config(id int) leat.Config {
	if i.disks[id] == nil {
		i.disks[id] = faultdisk.New(uint64(id))
	}
	fs := i.disks[id].FS()
	cfg := seam.With(leat.Config{Dir: diskClusterDir,
		Cluster: &replication.Config{NodeID: uint64(id), RaftAddr: fmt.Sprintf("node%d:7001", id), ClientAddr: fmt.Sprintf("node%d:9092", id), Insecure: true,
			Seeds: i.seeds, Join: i.seeds[uint64(id)] == "", HeartbeatInterval: 100 * time.Millisecond, SessionTimeout: 2 * time.Second}}, seam.Machine{FS: fs, RaftFS: multiraft.NewFS(fs), Network: i.net.Node(fmt.Sprintf("node%d", id)).Process()})
	seam.Of(&cfg).Opened = func(n seam.Node) { i.nodes.Store(id, n) }
	if os.Getenv("LEAT_TEST_LOG") != "" {
		cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	if i.tune != nil {
		i.tune(&cfg)
	}
	return cfg
}

// start opens nodes concurrently.
func (i *diskCluster) start(ids ...int) error {
	ctx, cancel := context.WithTimeout(i.t.Context(), 2*time.Minute)
	defer cancel()
	var all sync.WaitGroup
	errs := make([]error, len(ids))
	for n, id := range ids {
		cfg := i.config(id)
		all.Go(func() {
			l, err := leat.Open(ctx, cfg)
			if errs[n] = err; err == nil {
				i.mu.Lock()
				defer i.mu.Unlock()
				i.logs[id] = l
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func (i *diskCluster) stop(ids ...int) {
	i.t.Helper()
	var all sync.WaitGroup
	for _, id := range ids {
		l := i.logs[id]
		delete(i.logs, id)
		all.Go(func() {
			if err := l.Close(); err != nil && !errors.Is(err, leat.ErrStorageFailed) && !errors.Is(err, leat.ErrNodeRemoved) {
				i.t.Errorf("closing node %d: %v", id, err)
			}
		})
	}
	all.Wait()
}

// fill runs fillTopic on a node and waits until all running replicas have the records. The quorum
// that acknowledged them need not include the node that a test lets survive.
func (i *diskCluster) fill(by int, topic string, partitions, records int) {
	i.t.Helper()
	fillTopic(i.t, i.logs[by], topic, partitions, records)
	require.Eventually(i.t, func() bool {
		info, err := i.logs[by].ClusterInfo(i.t.Context())
		return err == nil && !slices.ContainsFunc(info.Shards, func(s leat.ShardInfo) bool { return s.Kind != "metadata" && !i.appliedEqual(s) })
	}, time.Minute, 20*time.Millisecond)
}

func (i *diskCluster) appliedEqual(s leat.ShardInfo) bool {
	indexes := make(map[base.RaftIndex]bool)
	for _, r := range s.Replicas {
		if n, _ := i.nodes.Load(int(r.Node)); i.logs[int(r.Node)] != nil {
			_, applied, err := n.(seam.Node).ShardHash(base.ShardID(s.ID))
			if err != nil {
				return false // not started yet
			}
			indexes[applied] = true
		}
	}
	return len(indexes) <= 1
}

// recover runs recovery.Recover on a stopped node's directory.
func (i *diskCluster) recover(id int, lost []uint64, execute bool, others ...*recovery.Report) (*recovery.Report, error) {
	m := *seam.Of(new(i.config(id)))
	cfg := recovery.Config{Dir: diskClusterDir, Lost: lost, Execute: execute, FS: m.FS, RaftFS: multiraft.NewFS(m.FS), Network: m.Network}
	for _, o := range others {
		cfg.Others = append(cfg.Others, o.Remains)
	}
	return recovery.Recover(i.t.Context(), cfg)
}

// metadata returns a node's view of the metadata shard.
func (i *diskCluster) metadata(by int) leat.ShardInfo {
	i.t.Helper()
	info, err := i.logs[by].ClusterInfo(i.t.Context())
	require.NoError(i.t, err)
	return info.Shards[slices.IndexFunc(info.Shards, func(s leat.ShardInfo) bool { return s.Kind == "metadata" })]
}

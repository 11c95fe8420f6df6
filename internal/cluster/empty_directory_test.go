package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/replication"
)

// logWatcher closes seen when a log line contains a text.
type logWatcher struct {
	text string
	once sync.Once
	seen chan struct{}
}

func (w *logWatcher) Write(line []byte) (int, error) {
	if strings.Contains(string(line), w.text) {
		w.once.Do(func() { close(w.seen) })
	}
	return len(line), nil
}

// Node 1 misses a topic, and node 2 loses its disk. Both start before node 3, the only node with
// all data.
func TestEmptyDirectoryWaitsForQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		fillTopic(t, c.logs[2], "t", 1, 100)
		c.stop(1)
		fillTopic(t, c.logs[2], "late", 1, 50)
		c.stop(2, 3)
		c.disks[2].Wipe()

		waits := &logWatcher{text: "must add this node because its directory is empty; unreachable: node 3 at node3:7001", seen: make(chan struct{})}
		c.tune = func(cfg *leat.Config) { cfg.Logger = slog.New(slog.NewTextHandler(waits, nil)) }
		opened := make(chan error, 1)
		go func() { opened <- c.start(1, 2) }()
		select {
		case <-waits.seen:
		case err := <-opened:
			t.Fatalf("nodes 1 and 2 have returned without node 3: %v", err)
		}
		require.NoError(t, c.start(3))
		require.NoError(t, <-opened)
		awaitFactor(t, t.Context(), c.logs[2], 3)
		for _, l := range c.logs {
			require.Len(t, readAll(t, l, "t", 100), 100)
			require.Len(t, readAll(t, l, "late", 50), 50)
		}
	})
}

// A founder dies before it has registered and returns with an empty directory. It gets a new
// replica id.
func TestUnregisteredFounderGetsNewReplica(t *testing.T) {
	t.Parallel()
	c := &diskCluster{t: t, net: faultnet.New(1), disks: make(map[int]*faultdisk.Disk), seeds: make(map[uint64]string), logs: make(map[int]*leat.Log)}
	for id := range uint64(3) {
		c.seeds[id+1] = fmt.Sprintf("node%d:7001", id+1)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	first := c.config(3) // responds to its peers, but cannot dial them
	seam.Of(&first).Network = listenOnly{seam.Of(&first).Network}
	life, kill := context.WithCancel(ctx)
	gone := make(chan error, 1)
	go func() { _, err := leat.Open(life, first); gone <- err }()
	require.NoError(t, c.start(1, 2))
	t.Cleanup(func() { c.stop(1, 2) })
	kill()
	require.ErrorIs(t, <-gone, context.Canceled)

	c.disks[3].Wipe()
	require.NoError(t, c.start(3))
	require.Eventually(t, func() bool {
		info, err := c.logs[3].ClusterInfo(ctx)
		if err != nil {
			return false
		}
		rs := info.Shards[0].Replicas
		return len(rs) == 3 && !slices.ContainsFunc(rs, func(r leat.ReplicaInfo) bool { return r.State != "voter" })
	}, time.Minute, 20*time.Millisecond)
	c.stop(3)
	require.Contains(t, c.setting(3, "cluster-identity"), `"replica":4,`)
}

// listenOnly is a network in which every dial fails.
type listenOnly struct{ multiraft.Network }

func (listenOnly) Dial(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }

// A node of another cluster has one wrong seed, and the id of a member that is down.
func TestWrongSeedCannotClaimNodeID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.fill(1, "t", 1, 100)
		c.stop(1)
		fs := faultdisk.New(9).FS()
		err := openRefused(t, seam.With(leat.Config{Dir: diskClusterDir,
			Cluster: &replication.Config{NodeID: 1, RaftAddr: "other1:7001", ClientAddr: "other1:9092", Insecure: true,
				Seeds: map[uint64]string{1: "other1:7001", 2: "other2:7001", 3: c.seeds[3]}}}, seam.Machine{FS: fs, RaftFS: multiraft.NewFS(fs), Network: c.net.Node("other1")}))
		require.ErrorContains(t, err, "seeds belong to another cluster: in this cluster node 2 is at node2:7001, not other2:7001")

		require.NoError(t, c.start(1))
		require.Len(t, readAll(t, c.logs[1], "t", 100), 100)
	})
}

package cluster_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/replication"
)

// standaloneDir returns the directory of a standalone Log with one record in topic t.
func standaloneDir(t testing.TB, cfg leat.TopicConfig) (dir string) {
	t.Helper()
	dir = t.TempDir()
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	_, err = l.CreateTopic(t.Context(), "t", cfg)
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: []byte("k"), Value: []byte("x")})
	require.NoError(t, err)
	require.NoError(t, l.Close())
	return dir
}

// requireStandalone fails unless dir is still as standaloneDir returned it.
func requireStandalone(t testing.TB, dir string) {
	t.Helper()
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	require.Equal(t, map[string]int{"x": 1}, committedValues(t, l, "t"))
	require.NoError(t, l.Close())
}

func nodeConfig(t testing.TB, id uint64, dir string, seeds map[uint64]string) leat.Config {
	addr := seeds[id]
	if addr == "" {
		addr = addrtest.Free(t)
	}
	return leat.Config{Dir: dir, Cluster: &replication.Config{NodeID: id, RaftAddr: addr, ClientAddr: addrtest.Free(t), Seeds: seeds}}
}

// If a standalone directory cannot be converted, the error gives advice and the directory is
// unchanged.
func TestFoundingRejectsUnconvertibleDirectory(t *testing.T) {
	t.Parallel()
	for want, cfg := range map[string]leat.TopicConfig{
		`max.message.bytes of topic "t" is 20000000, above the cluster limit of 16773120: open the directory without Config.Cluster (--node-id) and lower the value`: {MaxMessageBytes: 20_000_000},
	} {
		dir := standaloneDir(t, cfg)
		_, err := leat.Open(t.Context(), nodeConfig(t, 1, dir, map[uint64]string{1: addrtest.Free(t)}))
		var rejected *leat.DirectoryError
		require.ErrorAs(t, err, &rejected)
		require.ErrorContains(t, err, want)
		requireStandalone(t, dir)
	}

	dir := standaloneDir(t, leat.TopicConfig{})
	cfg := nodeConfig(t, 2, dir, map[uint64]string{1: addrtest.Free(t)})
	replication.ConfigOf(cfg.Cluster).Join = true
	_, err := leat.Open(t.Context(), cfg)
	require.ErrorContains(t, err, "Join (--join) requires an empty directory: open an empty directory instead")
	requireStandalone(t, dir)

	// The other seeds are down.
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = leat.Open(short, nodeConfig(t, 1, dir, map[uint64]string{1: addrtest.Free(t), 2: addrtest.Free(t)}))
	require.ErrorIs(t, err, context.DeadlineExceeded)
	requireStandalone(t, dir)

	// A cluster already exists.
	seeds := map[uint64]string{1: addrtest.Free(t), 2: addrtest.Free(t)}
	logs, errs := make([]*leat.Log, 2), make([]error, 2)
	var opening sync.WaitGroup
	for i := range logs {
		opening.Go(func() { logs[i], errs[i] = leat.Open(t.Context(), nodeConfig(t, uint64(i+1), t.TempDir(), seeds)) })
	}
	opening.Wait()
	require.NoError(t, errors.Join(errs...))
	defer func() { require.NoError(t, logs[1].Close()) }()
	require.NoError(t, logs[0].Close())
	_, err = leat.Open(t.Context(), nodeConfig(t, 1, dir, seeds))
	require.ErrorContains(t, err, "the seeds have already formed cluster")
	requireStandalone(t, dir)
}

// Both nodes with topics get an error, and the third keeps waiting.
func TestFoundingRejectsTwoNodesWithTopics(t *testing.T) {
	t.Parallel()
	seeds := map[uint64]string{1: addrtest.Free(t), 2: addrtest.Free(t), 3: addrtest.Free(t)}
	dirs := []string{standaloneDir(t, leat.TopicConfig{}), standaloneDir(t, leat.TopicConfig{}), t.TempDir()}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	errs := make([]error, len(dirs))
	var reported, all sync.WaitGroup
	reported.Add(2)
	for i, dir := range dirs {
		all.Go(func() {
			// A rejected node may stop before the other has heard from it, so it is started again.
			for rejected := true; rejected; {
				l, err := leat.Open(ctx, nodeConfig(t, uint64(i+1), dir, seeds))
				if err == nil {
					t.Errorf("node %d was opened; Close: %v", i+1, l.Close())
					err = errors.New("it was opened")
				}
				if errs[i] == nil {
					if errs[i] = err; i < 2 {
						reported.Done()
					}
				}
				_, rejected = errors.AsType[*leat.DirectoryError](err)
			}
		})
	}
	reported.Wait()
	cancel()
	all.Wait()
	for i, other := range []string{"node 2", "node 1"} {
		var rejected *leat.DirectoryError
		require.ErrorAs(t, errs[i], &rejected)
		require.ErrorContains(t, errs[i], "so does the directory of "+other+": a cluster can be bootstrapped from only one")
		requireStandalone(t, dirs[i])
	}
	require.ErrorIs(t, errs[2], context.Canceled)
	require.False(t, strings.Contains(errs[2].Error(), "opened"), "%v", errs[2])
}

package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// filesOf returns the sizes of the files that contain records, by name.
func filesOf(t testing.TB, fs db.FS, dir string) map[string]int64 {
	t.Helper()
	all := make(map[string]int64)
	for _, sub := range []string{"", "values"} {
		names, err := fs.List(fs.PathJoin(dir, sub))
		require.NoError(t, err)
		for _, name := range names {
			if strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob") || strings.HasSuffix(name, ".values") {
				info, err := fs.Stat(fs.PathJoin(dir, sub, name))
				require.NoError(t, err)
				all[fs.PathJoin(sub, name)] = info.Size()
			}
		}
	}
	return all
}

// A standalone Log becomes a cluster, which is checkpointed under load. The checkpoint is opened
// standalone and becomes a cluster again. The contents stay equal throughout.
func TestCheckpointOfACluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
		defer cancel()
		var retry retried
		var fs db.FS
		c := newCluster(t, 2, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			if node != 1 || fs != nil {
				return
			}
			fs = seam.Of(cfg).FS
			alone := *cfg
			alone.Cluster = nil
			l, err := leat.Open(ctx, alone)
			require.NoError(t, err)
			retry = fillStandalone(ctx, t, l)
			require.NoError(t, l.Close())
		}))
		l := c.Node(1)
		for _, topic := range []string{"far", "load", "passing"} { // some partitions exist only on the other node
			_, err := l.CreateTopic(ctx, topic, leat.TopicConfig{Partitions: 6, ReplicationFactor: 1})
			require.NoError(t, err)
		}
		p, err := l.NewProducer()
		require.NoError(t, err)
		for i := range 60 {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "far", Key: fmt.Append(nil, i), Value: make([]byte, 20<<10)})
			require.NoError(t, err)
		}
		quiet := func(l *leat.Log) logContents { // without the topics that change
			h := contentsOf(ctx, t, l)
			delete(h.records, "load")
			delete(h.records, "passing")
			var topics []leat.TopicInfo
			for _, info := range h.topics {
				if info.Name != "load" && info.Name != "passing" {
					topics = append(topics, info)
				}
			}
			h.topics = topics
			return h
		}
		before := quiet(l)
		require.Len(t, before.records["far"], 60)

		c.SlowAll(loadLink)
		var load sync.WaitGroup
		acked := make(chan int, 1)
		stop := make(chan struct{})
		defer func() {
			cancel()
			load.Wait()
		}()
		load.Go(func() {
			for i := 0; ; i++ {
				_, err := p.ProduceSync(ctx, leat.Record{Topic: "load", Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)})
				if !assert.NoError(t, err) {
					close(acked)
					return
				}
				if i == 50 {
					acked <- i + 1
				}
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
			}
		})
		least := <-acked
		load.Go(func() {
			assert.NoError(t, l.DeleteTopic(ctx, "passing"))
			_, err := l.CreateTopic(ctx, "passing", leat.TopicConfig{Partitions: 2})
			assert.NoError(t, err)
		})
		require.NoError(t, l.Checkpoint(ctx, "copies/one"))
		first := filesOf(t, fs, "copies/one")
		require.NoError(t, l.Checkpoint(ctx, "copies/one"))
		second, added := filesOf(t, fs, "copies/one"), int64(0)
		for name, size := range second {
			if first[name] != size {
				added += size
			}
		}
		require.Less(t, added, int64(1<<20), "%v, then %v", first, second) // of 5 MB
		close(stop)
		load.Wait()
		require.NoError(t, p.Close())
		names, err := fs.List("copies")
		require.NoError(t, err)
		require.ElementsMatch(t, []string{"one", "one.lock"}, names)

		alone := seam.With(leat.Config{Dir: "copies/one"}, seam.Machine{FS: fs})
		l, err = leat.Open(ctx, alone)
		require.NoError(t, err)
		require.Equal(t, before, quiet(l))
		require.GreaterOrEqual(t, len(contentsOf(ctx, t, l).records["load"]), least)
		addr, dial := leattest.ServeKafkaInMemory(t, l)
		conn, err := dial(ctx, "", addr)
		require.NoError(t, err)
		at, err := retry.send(t, conn)
		require.NoError(t, err)
		require.Equal(t, retry.at, at)
		p, err = l.NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "empty", Value: []byte("x")})
		require.NoError(t, err)
		require.NoError(t, p.Close())
		before = contentsOf(ctx, t, l)
		require.NoError(t, l.Close())
		var used *leat.DirectoryError
		require.ErrorAs(t, c.Node(1).Checkpoint(ctx, "copies/one"), &used)
		require.ErrorContains(t, used, "opened as a Log")

		const seed = "node7:7001"
		l, err = leat.Open(ctx, seam.With(leat.Config{Dir: "copies/one",
			Cluster: &replication.Config{NodeID: 7, RaftAddr: seed, ClientAddr: "node7:9092", Insecure: true, Seeds: map[uint64]string{7: seed}}}, seam.Machine{FS: fs, RaftFS: multiraft.NewFS(fs), Network: faultnet.New(1).Node("node7").Process()}))
		require.NoError(t, err)
		require.Equal(t, before, contentsOf(ctx, t, l))
		require.NoError(t, l.Close())
	})
}

package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/replication"
)

// beginStandalone names the fault that converts a standalone Log into a cluster.
const beginStandalone = "begin-alone"

// startStandalone opens node 1 as a standalone Log, listening on the client address that the node
// will later use.
func (r *torture) startStandalone() {
	r.fault("node 1 is a standalone Log")
	cfg := r.c.PowerOn(1)
	addr := replication.ConfigOf(cfg.Cluster).ClientAddr
	ln, err := seam.Of(&cfg).Network.Listen(addr)
	if err != nil {
		r.t.Fatal(err)
	}
	cfg.Cluster = nil
	var opened atomic.Pointer[leat.Log]
	if r.tier != nil { // a Log that has lost power still closes, and would complete its backup
		cfg.Remote.Bucket = r.tier.connect(1, func() bool { return opened.Load() == nil || !r.c.Killed(opened.Load()) })
	}
	l, err := leat.Open(r.t.Context(), cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	opened.Store(l)
	r.standalone.Go(func() {
		if err := l.ServeKafka(context.Background(), ln, leat.WithKafkaAdvertised(addr), leat.WithKafkaInsecure(), leat.WithKafkaDial()); !errors.Is(err, leat.ErrClosed) && !r.c.Killed(l) {
			r.t.Errorf("the listener of the Log without a cluster: %v", err)
		}
	})
	r.c.Adopt(1, l)
}

// convertToCluster makes the standalone Log the first node of a cluster while clients keep using
// it. The node loses power once before the conversion, and once during it.
func (r *torture) convertToCluster() {
	r.hold(1000)
	r.fault("node 1 loses power")
	r.c.Crash(r.unsynced(), 1)
	r.startStandalone()
	r.hold(1500)
	if r.rng.IntN(2) == 0 {
		r.c.Stop(1)
	} else {
		r.c.Crash(r.unsynced(), 1)
	}
	unsynced, at := r.unsynced(), 1+r.rng.IntN(30)
	r.fault("nodes 1, 2 and 3 are started as a cluster, and node 1 loses power at fsync %d, keeping %d%% of unsynced data", at, unsynced)
	r.c.Disk(1).AtSync(at, func() { r.c.Crash(unsynced, 1) })
	var all sync.WaitGroup
	errs := make([]error, len(r.nodes))
	for i, id := range r.nodes {
		all.Go(func() {
			for {
				if errs[i] = r.c.TryStart(id); !errors.Is(errs[i], simcluster.ErrLostPower) {
					return
				}
			}
		})
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
	r.awaitThreeReplicas() // until then, node 1 has the only replicas
}

func (r *torture) awaitThreeReplicas() {
	r.eventually("each shard has three replicas", func(ctx context.Context, l *leat.Log) error {
		info, err := l.ClusterInfo(ctx)
		if i := slices.IndexFunc(info.Shards, func(s leat.ShardInfo) bool { return len(s.Replicas) != 3 }); i >= 0 {
			err = fmt.Errorf("shard %+v", info.Shards[i])
		}
		return errors.Join(err, isSettled(info))
	})
}

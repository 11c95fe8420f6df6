package torture

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/replication"
)

// loseQuorum permanently loses two nodes, and recovers with the third and two new nodes. The nodes
// are lost one at a time, so the survivor has every acknowledged write and the history must show no
// loss.
func (r *torture) loseQuorum() {
	left := r.randomNode()
	first, second := r.others(left)
	r.awaitThreeReplicas()
	r.awaitNode(left, first, "is active", isActive)
	r.fault("node %d is lost", first)
	r.c.Isolate(first)
	r.awaitNode(left, first, "is fenced", isFenced)
	r.awaitCaughtUp(left, first)
	r.awaitCaughtUp(left, second)
	unsynced := r.unsynced()
	r.fault("node %d is lost too, and node %d loses power, keeping %d%% of unsynced data", second, left, unsynced)
	r.c.Crash(unsynced, r.nodes...)
	r.recover(left, first, second)
	r.c.Start(left)

	r.fault("node %d restarts", second)
	if err := r.c.TryStart(second); !errors.Is(err, leat.ErrNodeRemoved) {
		r.t.Fatalf("node %d was given up, and its start gives %v", second, err)
	}
	for _, id := range []int{first, second} {
		if err := r.c.Retire(id); err != nil {
			r.t.Fatal(err)
		}
	}
	r.nodes = []int{left}
	for range 2 {
		r.startClientsOf(r.addNode())
	}
	r.awaitThreeReplicas()
}

// awaitCaughtUp waits until node id's replicas have applied everything that node other's have
// applied now.
func (r *torture) awaitCaughtUp(id, other int) {
	var want map[base.ShardID]base.RaftIndex
	r.eventually(fmt.Sprintf("node %d reports its progress", other), func(ctx context.Context, _ *leat.Log) (err error) {
		want, err = r.applied(ctx, other)
		return err
	})
	r.eventually(fmt.Sprintf("node %d has caught up with node %d", id, other), func(ctx context.Context, _ *leat.Log) error {
		has, err := r.applied(ctx, id)
		for shard, index := range has {
			if index < want[shard] {
				err = errors.Join(err, fmt.Errorf("shard %d is at index %d of %d", shard, index, want[shard]))
			}
		}
		return err
	})
}

// recover runs quorum-loss recovery on the stopped node id, giving up nodes a and b. Power may fail
// during the first attempt.
func (r *torture) recover(id, a, b int) {
	attempt := func() error {
		cfg := r.c.PowerOn(id)
		_, err := replication.Recover(r.ctx, cfg, replication.RecoverConfig{Lost: []uint64{uint64(a), uint64(b)}, Execute: true})
		return err
	}
	unsynced, at := r.unsynced(), 1+r.rng.IntN(120)
	r.fault("node %d recovers from quorum loss, and loses power at fsync %d, keeping %d%% of unsynced data", id, at, unsynced)
	var lost atomic.Bool
	r.c.Disk(id).AtSync(at, func() {
		r.c.Disk(id).Crash(unsynced)
		lost.Store(true)
	})
	err := attempt()
	if !lost.Load() {
		r.c.Disk(id).Crash(unsynced)
	} else if err = attempt(); err != nil && strings.Contains(err.Error(), "has already been recovered") {
		err = nil
	}
	if err != nil {
		r.t.Fatalf("node %d cannot recover from quorum loss: %v", id, err)
	}
}

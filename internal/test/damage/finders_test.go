package damage

import (
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
)

// A finder is the first to read a damaged place. Its call may fail, but must not break a promise.
type finder struct {
	name string
	// find is nil for Open.
	find func(r *run, ctx context.Context, l *leat.Log) error
	// cluster is set if only clusters have the finder.
	cluster bool
}

var finders = []finder{
	{name: "open"},
	{name: "reader", find: (*run).read},
	{name: "scrub", find: (*run).scrub},
	{name: "compaction", find: (*run).compact},
	{name: "merge", find: (*run).mergeBlobFiles},
	{name: "snapshot", find: (*run).sendSnapshots, cluster: true},
	{name: "backup", find: (*run).backUp},
}

func (r *run) scrub(ctx context.Context, _ *leat.Log) error {
	for _, n := range r.victims {
		pass, end := context.WithCancel(ctx)
		n.currentStore().Scrub(pass, store.ScrubOptions{Delay: time.Millisecond, BytesPerSecond: 1 << 30, OnIdle: end})
		end()
	}
	return ctx.Err()
}

// compact lets Pebble compact L0 into L6.
func (r *run) compact(context.Context, *leat.Log) error { return r.releaseCompactions() }

// mergeBlobFiles erases, which copies the live values out of blob files and the value log.
func (r *run) mergeBlobFiles(ctx context.Context, l *leat.Log) error {
	// Only the reads of the erasure count, not those of the compactions that were due anyway.
	if err := r.releaseCompactions(); err != nil || r.readFailed() {
		r.foundByOther = true
		return err
	}
	return r.erase(ctx, l)
}

// sendSnapshots makes a new node receive the shards.
func (r *run) sendSnapshots(ctx context.Context, l *leat.Log) error {
	if r.host.replicas > 1 { // a node that is drained hands its leadership over, and then sends nothing
		r.drained = r.drained%3 + 1
	}
	return r.drain(ctx, l)
}

// backUp uploads a standalone Log to a bucket, or makes a backup of a cluster and reads that.
func (r *run) backUp(ctx context.Context, l *leat.Log) error {
	if r.host.replicas == 0 {
		close(r.uploads)
		return r.awaitBackup(ctx, l)
	}
	const backupDir = "/backup"
	if err := l.Checkpoint(ctx, backupDir); err != nil {
		return err
	}
	cfg := r.victims[0].config()
	cfg.Dir, cfg.Cluster, seam.Of(&cfg).HoldCompactions = backupDir, nil, nil
	backup, err := leat.Open(ctx, cfg)
	if err == nil {
		err = errors.Join(r.model.read(ctx, backup), backup.Close())
	}
	if err != nil {
		return violated("a successful backup is not intact", "%v", err)
	}
	return nil
}

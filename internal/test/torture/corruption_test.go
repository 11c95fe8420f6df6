package torture

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"go.uber.org/goleak"

	"github.com/leatlog/leat/internal/sim/simcluster"
)

// damage corrupts a node's files while the node is down. The node must refuse to start, fail when
// it reaches the corruption, or recover the data from its peers. The history check detects any data
// that was never written. The node is finally replaced, as an operator would do.
func (r *torture) damage() {
	id := r.randomNode()
	r.c.Crash(100, id)
	disk := r.c.Disk(id)
	files, err := disk.Files(simcluster.Dir, "")
	if err != nil {
		r.t.Fatal(err)
	}
	byKind := make(map[string][]string)
	for _, f := range files {
		byKind[fileKind(f)] = append(byKind[fileKind(f)], f)
	}
	kinds := slices.Sorted(maps.Keys(byKind))
	for n := 1 + r.rng.IntN(3); n > 0; n-- {
		of := byKind[kinds[r.rng.IntN(len(kinds))]]
		r.damageFile(id, of[r.rng.IntN(len(of))])
	}
	r.startDamaged(id)
}

// fileKind classifies a file by its purpose.
func fileKind(name string) string {
	base := path.Base(name)
	if ext := path.Ext(base); ext != "" {
		return ext
	}
	kind, _, _ := strings.Cut(base, "-")
	return kind
}

// damageFile flips one or two bits in a file, or truncates it.
func (r *torture) damageFile(id int, file string) {
	disk := r.c.Disk(id)
	size, err := disk.Size(file)
	switch {
	case err != nil:
		r.t.Fatal(err)
	case size == 0:
	case r.rng.IntN(3) == 0:
		to := r.rng.Int64N(size)
		r.fault("%s of node %d is truncated from %d to %d bytes", file, id, size, to)
		err = disk.Truncate(file, to)
	default:
		for range 1 + r.rng.IntN(2) {
			var at int64
			if at, err = disk.Flip(file); err == nil {
				r.fault("%s of node %d has a flipped bit in byte %d of %d", file, id, at, size)
			}
		}
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// rolledBackDisk rolls a node's disk back to an earlier state.
func (r *torture) rolledBackDisk() {
	id := r.randomNode()
	disk := r.c.Disk(id)
	saved := disk.Save()
	r.hold(1000)
	r.fault("node %d has its disk rolled back", id)
	r.c.Crash(100, id)
	disk.Restore(saved)
	r.startDamaged(id)
}

// staleDir starts a node on a stale data directory, copied before its last start. The node detects
// this and rebuilds all of its data.
func (r *torture) staleDir() {
	id := r.randomNode()
	disk := r.c.Disk(id)
	r.c.Stop(id)
	saved := disk.Save()
	r.c.Start(id)
	r.hold(1000)
	r.fault("node %d starts on a stale data directory", id)
	r.c.Crash(r.unsynced(), id)
	disk.Restore(saved)
	r.rebuild(id, r.disturbance(id))
}

// startDamaged starts a node with a corrupt or stale disk, lets it run for a while, and replaces
// it.
func (r *torture) startDamaged(id int) {
	err := r.c.TryStart(id)
	switch {
	case err == nil:
		r.hold(700)
		wait := r.disturb(r.disturbance(id))
		r.hold(700)
		wait()
	case errors.Is(err, context.DeadlineExceeded):
		r.t.Errorf("node %d failed to start without a clear error: %v", id, err)
	default:
		r.fault("node %d does not start: %v", id, err)
		if strings.Contains(err.Error(), "outstanding references") {
			// Some corruption makes Pebble panic with a file in use, which leaks this cache
			// goroutine.
			r.leaks = append(r.leaks, goleak.IgnoreAnyFunction("github.com/cockroachdb/pebble/v2/internal/genericcache.(*shard[...]).releaseLoop"))
		}
	}
	r.c.Wipe(id)
	r.hold(300)
	r.rebuild(id, func(context.Context) error { return nil })
}

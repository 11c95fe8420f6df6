package inuse

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
)

const (
	// The bounds of the backoff between attempts to remove discarded paths.
	minSweepDelay, maxSweepDelay = 100 * time.Millisecond, 30 * time.Second
	// alertAge is how long a discarded path may remain without an alert.
	alertAge = time.Hour
)

// deferred has the paths that are still to be removed. It is bounded by the number of files on the disk.
type deferred struct {
	running sync.WaitGroup
	// sweeping is held during a background removal, so that it cannot hit a new file of the same name. It is acquired
	// before mu.
	sweeping sync.Mutex

	mu     sync.Mutex // never held during I/O
	since  map[string]time.Time
	active bool // sweep is running
}

// Discard removes a file, or a directory with its contents. If fsys is a Layer, whatever is in use is removed later,
// unless the path or one below it is created again first.
func Discard(fsys vfs.FS, path string) error {
	if l, ok := fsys.(*Layer); ok {
		return l.discard(path, l.removeAll)
	}
	return fsys.RemoveAll(path)
}

// Alerts reports the discarded paths that have been in use for an hour.
func (l *Layer) Alerts() []string {
	old := l.discarded(alertAge)
	if len(old) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("obsolete files cannot be removed (%d, such as %s): another program has them open, or access is denied",
		len(old), slices.Min(old))}
}

func (l *Layer) discard(path string, remove func(string) error) error {
	if err := remove(path); !Is(err) {
		return err
	}
	d := &l.deferred
	d.mu.Lock()
	defer d.mu.Unlock()
	path = l.PathJoin(path)
	if d.since[path].IsZero() {
		d.since[path] = time.Now()
	}
	if !d.active && !l.isStopped() {
		d.active = true
		d.running.Go(l.sweep)
	}
	return nil
}

// discarded returns the paths that have awaited their removal for at least age.
func (l *Layer) discarded(age time.Duration) []string {
	d := &l.deferred
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(d.since)), func(path string) bool { return time.Since(d.since[path]) < age })
}

// covering returns the discarded paths whose removal would remove path.
func (l *Layer) covering(path string) (paths []string) {
	d := &l.deferred
	d.mu.Lock()
	defer d.mu.Unlock()
	for p, last := l.PathJoin(path), ""; p != last && len(d.since) > 0; p, last = l.PathDir(p), p {
		if _, ok := d.since[p]; ok {
			paths = append(paths, p)
		}
	}
	return paths
}

// keep cancels the removals that would remove a path which is about to be created.
func (l *Layer) keep(path string) {
	if paths := l.covering(path); paths != nil {
		l.deferred.sweeping.Lock()
		defer l.deferred.sweeping.Unlock()
		l.deferred.forget(paths...)
	}
}

// replace is one attempt of Rename. If it succeeds, it cancels the removals above, at and below the new name.
func (l *Layer) replace(oldname, newname string) error {
	paths := l.covering(newname)
	for _, path := range l.discarded(0) {
		if isBelow(path, l.PathJoin(newname)) {
			paths = append(paths, path)
		}
	}
	if paths != nil {
		l.deferred.sweeping.Lock()
		defer l.deferred.sweeping.Unlock()
	}
	err := l.FS.Rename(oldname, newname)
	if err == nil {
		l.deferred.forget(paths...)
	}
	return err
}

func isBelow(path, dir string) bool {
	rest, ok := strings.CutPrefix(path, dir)
	return ok && rest != "" && os.IsPathSeparator(rest[0])
}

// sweep removes the discarded paths. It returns when none is left.
func (l *Layer) sweep() {
	warned := false
	for delay := minSweepDelay; l.deferred.continues(); delay = base.NextDelay(delay, minSweepDelay, maxSweepDelay) {
		select {
		case <-time.After(delay):
		case <-l.stopped:
			return
		}
		for _, path := range l.discarded(0) {
			if age, err := l.sweepPath(path); err != nil && age >= alertAge && !warned {
				warned = true
				l.o.Logger.Warn("removing an obsolete file failed; retrying", "file", path, "err", err)
			}
		}
	}
}

func (l *Layer) sweepPath(path string) (age time.Duration, err error) {
	d := &l.deferred
	d.sweeping.Lock()
	defer d.sweeping.Unlock()
	d.mu.Lock()
	since, ok := d.since[path]
	d.mu.Unlock()
	if !ok {
		return 0, nil
	}
	if err = l.removeAll(path); err == nil {
		d.forget(path)
	}
	return time.Since(since), err
}

// continues reports whether sweep has work. If not, sweep must return.
func (d *deferred) continues() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.active = len(d.since) > 0
	return d.active
}

func (d *deferred) forget(paths ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, path := range paths {
		delete(d.since, path)
	}
}

package integrity

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/vlog"
)

const (
	// nameInterval is how long fsyncs rely on a check that the open files still have their names.
	nameInterval = 100 * time.Millisecond
	// listDelay is the time from an fsync to the listing that looks for all other files. Each file adds
	// listDelayPerFile, which limits the listings of a large store to about 0.1% of a core.
	listDelay, listDelayPerFile = time.Second, time.Millisecond
)

// WatchOptions configure a Watcher.
type WatchOptions struct {
	// FS must discard writes once the store has failed, because its fsyncs then succeed without effect.
	FS  vfs.FS
	Dir string
	// Fail fails the store, and returns its first failure. The caller may hold Pebble's locks.
	Fail func(error) error
	// ValueFileLost reports a missing value log file that is no longer written. The store can continue without it.
	ValueFileLost func(number uint64)
}

// Watcher follows the files of an open store. An idle Watcher does no work. It is safe for concurrent use.
type Watcher struct {
	o      WatchOptions
	onDisk bool
	began  time.Time

	checked atomic.Int64 // when an fsync last checked the names, as a time.Duration since began
	lost    atomic.Pointer[error]
	// listing is that of Load, until the first change. Pebble lists the directory twice before that.
	listing atomic.Pointer[[]string]

	wrote    chan struct{}      // capacity 1; signaled by fsyncs
	requests chan chan struct{} // from Check; run closes each after its check
	stop     chan struct{}      // closed by Stop
	running  sync.WaitGroup

	saving sync.Mutex // acquired before mu
	file   vfs.File   // SyncedName; nil before Start and after Close
	saved  synced

	mu       sync.Mutex // never held during I/O
	synced   synced
	next     extent // the MANIFEST that is being written, which may not be current yet
	expected map[fileID]struct{}
	// open has the paths of the files that are being written, and their identities on the OS file system.
	open map[string]os.FileInfo
}

// NewWatcher returns a Watcher. Call Load before Pebble opens, and Start afterwards.
func NewWatcher(o WatchOptions) *Watcher {
	return &Watcher{o: o, onDisk: vfs.Root(o.FS) == vfs.Default, began: time.Now(), wrote: make(chan struct{}, 1),
		requests: make(chan chan struct{}), stop: make(chan struct{}), expected: make(map[fileID]struct{}), open: make(map[string]os.FileInfo)}
}

// Load takes over a verified directory, which names lists. From then on, its files must be changed only through FS.
func (w *Watcher) Load(v Verified, names []string) error {
	w.synced.manifest = v.manifest
	w.listing.Store(&names)
	return w.list(w.expect)
}

// Start creates SyncedName and starts the checks.
func (w *Watcher) Start() error {
	// The file is new, because a copy of the directory may have a hard link to the old one.
	path := w.o.FS.PathJoin(w.o.Dir, SyncedName)
	if err := w.o.FS.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := w.o.FS.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	w.saving.Lock()
	w.file = f
	w.saving.Unlock()
	w.opened(path)
	w.save(false)
	w.running.Go(w.run)
	return nil
}

// ManifestCreated records that the newest MANIFEST has durably become the current one.
func (w *Watcher) ManifestCreated() {
	w.mu.Lock()
	w.synced.manifest = w.next
	w.mu.Unlock()
	w.save(true)
}

// WALCreated records that the name of a WAL is durable.
func (w *Watcher) WALCreated(number uint64) {
	w.mu.Lock()
	copy(w.synced.wals[1:], w.synced.wals[:])
	w.synced.wals[0] = extent{number: number}
	w.mu.Unlock()
	w.save(false)
}

// Check looks for deleted and replaced files now, and reports them like any other check. It returns only the
// error of ctx.
func (w *Watcher) Check(ctx context.Context) error {
	done := make(chan struct{})
	for requests := w.requests; ; requests = nil {
		select {
		case requests <- done:
		case <-done:
			return nil
		case <-w.stop:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Stop ends the background checks after a last one. It must be called once.
func (w *Watcher) Stop() {
	close(w.stop)
	w.running.Wait()
}

// Close makes SyncedName durable, after Pebble has closed. flushed means that no WAL is needed.
func (w *Watcher) Close(flushed bool) error {
	if flushed {
		w.mu.Lock()
		clear(w.synced.wals[:])
		w.mu.Unlock()
	}
	w.save(true)
	w.saving.Lock()
	defer w.saving.Unlock()
	if f := w.file; f != nil {
		w.file = nil
		return f.Close()
	}
	return nil
}

func (w *Watcher) run() {
	var due <-chan time.Time
	for wrote := w.wrote; ; {
		select {
		case <-wrote:
			w.mu.Lock()
			wrote, due = nil, time.After(listDelay+time.Duration(len(w.expected))*listDelayPerFile)
			w.mu.Unlock()
		case <-due:
			wrote, due = w.wrote, nil
			w.checkAll()
		case done := <-w.requests:
			w.checkAll()
			close(done)
		case <-w.stop:
			w.checkAll()
			return
		}
	}
}

// save writes SyncedName, unless another program has overwritten it, as by copying a directory over this one.
func (w *Watcher) save(durably bool) {
	w.saving.Lock()
	w.mu.Lock()
	f, now := w.file, w.synced
	w.mu.Unlock()
	if f == nil {
		w.saving.Unlock()
		return
	}
	var err error
	b := make([]byte, syncedBytes)
	n, _ := f.ReadAt(b, 0) // an unreadable file is no evidence, and is written again
	if stored := decodeSynced(b[:n]); stored != w.saved && stored != (synced{}) {
		w.lose(SyncedName, "overwritten")
	} else if stored != now {
		_, err = f.WriteAt(now.encode(), 0)
		w.saved = now
	}
	w.saving.Unlock() // a commit that starts a WAL must not wait for the fsync
	if err == nil && durably {
		err = f.SyncData()
	}
	if err != nil {
		_ = w.o.Fail(fmt.Errorf("writing %s: %w", SyncedName, err))
	}
}

// fsynced records that a prefix of a file is durable. A commit that waits for the fsync sees a failure that this
// call causes.
func (w *Watcher) fsynced(id fileID, bytes int64) {
	e, current := extent{id.number, bytes}, false
	w.mu.Lock()
	switch {
	case id.kind == kindWAL && id.number == w.synced.wals[0].number:
		w.synced.wals[0] = e
	case id.kind == kindManifest:
		w.next, current = e, id.number == w.synced.manifest.number
		if current {
			w.synced.manifest = e
		}
	}
	w.mu.Unlock()
	if now := int64(time.Since(w.began)); now-w.checked.Load() >= int64(nameInterval) {
		w.checkOpen()
		w.checked.Store(now)
	}
	if current {
		w.save(true) // before Pebble deletes what the record has made obsolete
	}
	base.Signal(w.wrote)
}

// checkOpen checks that the files that are being written still have their names.
func (w *Watcher) checkOpen() {
	w.mu.Lock()
	open := maps.Clone(w.open)
	w.mu.Unlock()
	for path := range open {
		w.checkName(path)
	}
}

// checkName checks that path, if it is open, still names the same file. Other errors than a missing file are no evidence.
func (w *Watcher) checkName(path string) {
	if _, open := w.identity(path); !open {
		return
	}
	now, err := w.stat(path)
	switch was, open := w.identity(path); {
	case !open: // closed and removed meanwhile
	case isGone(err):
		w.lose(path, "deleted or moved")
	case err == nil && was != nil && !os.SameFile(was, now):
		w.lose(path, "replaced")
	}
}

func (w *Watcher) identity(path string) (info os.FileInfo, open bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	info, open = w.open[path]
	return info, open
}

// stat returns the identity of a file, or nil if the file system has none.
func (w *Watcher) stat(path string) (os.FileInfo, error) {
	if w.onDisk {
		return os.Stat(path)
	}
	_, err := w.o.FS.Stat(path)
	return nil, err
}

func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ESTALE)
}

// checkAll checks that every file exists, and updates SyncedName.
func (w *Watcher) checkAll() {
	w.checkOpen()
	w.save(false)
	w.mu.Lock()
	missing := maps.Clone(w.expected)
	w.mu.Unlock()
	// A listing can skip a file that is renamed over, so a second one confirms the result.
	for range 2 {
		if w.err() != nil || w.list(func(id fileID) { delete(missing, id) }) != nil || len(missing) == 0 {
			return // after an error, the next check tries again
		}
	}
	w.mu.Lock()
	manifest := w.synced.manifest.number
	w.mu.Unlock()
	for id := range missing {
		switch {
		case !w.forget(id): // the store has removed it meanwhile
		case id.kind == kindValues:
			w.o.ValueFileLost(id.number)
		case id.kind != kindManifest || id.number >= manifest:
			w.lose(id.String(), "deleted or moved")
		}
	}
}

// list calls fn for each file in the directory and the value log.
func (w *Watcher) list(fn func(fileID)) error {
	for _, dir := range []string{w.o.Dir, w.o.FS.PathJoin(w.o.Dir, vlog.Dir)} {
		names, err := w.FS().List(dir)
		if err != nil && !isGone(err) {
			return err
		}
		for _, name := range names {
			id, _ := parseName(name)
			fn(id)
		}
	}
	return nil
}

func (w *Watcher) expect(id fileID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if id.kind != kindOther && id.kind != kindOptions {
		w.expected[id] = struct{}{}
	}
}

// forget stops expecting a file, and reports whether it was expected.
func (w *Watcher) forget(id fileID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, ok := w.expected[id]
	delete(w.expected, id)
	return ok
}

func (w *Watcher) opened(path string) {
	info, _ := w.stat(path) // without an identity, only a deletion is detected
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open[path] = info
}

func (w *Watcher) lose(path, how string) {
	err := fmt.Errorf("%s in data directory %s was %s while the directory was in use", w.o.FS.PathBase(path), w.o.Dir, how)
	err = w.o.Fail(err) // after an earlier failure, the files only seem lost, as they are no longer written
	w.lost.CompareAndSwap(nil, &err)
}

// err returns the store's failure once a file is lost, or nil.
func (w *Watcher) err() error {
	if err := w.lost.Load(); err != nil {
		return *err
	}
	return nil
}

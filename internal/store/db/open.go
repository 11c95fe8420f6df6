package db

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/inuse"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/store/volume"
)

// ErrLocked is returned by Open when another DB holds the directory lock.
var ErrLocked = errors.New("directory is in use by another process or another Log in this process; close it first")

// spareFiles is the number of file descriptors that a store on the OS file system reserves. It
// covers a flush and two compactions, not counting their input sstables.
const spareFiles = 16

// lockName is the file that Pebble locks.
const lockName = "LOCK"

// Open opens or creates the database in a directory. It returns ErrLocked if the directory is in use,
// ErrNewerFormat if a newer version wrote it, and ErrCorrupt, without changing the directory, if a file
// fails verification; see package integrity. If the error matches ErrSalvageDue, call it again.
//
// The caller recovers its partitions next, and then calls Start, or AbortOpen after an error.
func Open(opts Options) (*DB, error) {
	db, err := newDB(opts)
	if err != nil {
		return nil, explainNoSpace(opts.Dir, err)
	}
	p, err := openPebble(db)
	if err != nil {
		db.inUse.Stop()
		return nil, explainNoSpace(opts.Dir, err)
	}
	db.kv = kv.DBOf(p)
	db.direct = db.NewBatchPool(maxSpareDirect, opts.Memory.Scale(maxSpareDirectBytes))
	// Steps that delete data must follow the format check. In the directory of a newer version, they could take data
	// that they do not understand for garbage.
	steps := []func() error{db.Failure, db.syncSettingsCopy, db.checkFormat, db.watcher.Start, db.Failure, db.findMissingValueFiles, db.loadGarbage}
	if opts.salvaging {
		steps = []func() error{db.Failure, db.watcher.Start, db.groupTables, db.measureBlobs, db.startWork}
	}
	if err := runSteps(steps...); err != nil {
		return nil, db.AbortOpen(err, db.closeUnowned)
	}
	return db, nil
}

// Start ends the opening: it removes what a crash has left in the value log, and lets compactions begin.
func (db *DB) Start(owner Owner) error {
	db.owner = owner
	return runSteps(db.sweepValues, db.groupTables, db.measureBlobs, func() error { return db.checkValueFiles(context.Background()) },
		db.salvageDue, db.startWork)
}

// AbortOpen calls closeAll, which must close the DB, and returns the error of an opening that has failed with cause.
func (db *DB) AbortOpen(cause error, closeAll func() error) error {
	return explainNoSpace(db.opts.Dir, errors.Join(fmt.Errorf("opening %s: %w", db.opts.Dir, cause), closeAll(), db.salvageDue()))
}

func runSteps(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func explainNoSpace(dir string, err error) error {
	if volume.IsNoSpace(err) {
		return fmt.Errorf("%w: free at least the total size of the *.log files on the volume of %s: %w", storetype.ErrDiskFull, dir, err)
	}
	return err
}

// startWork is the last step of opening. It never fails.
func (db *DB) startWork() error {
	db.dbMetrics.last = db.kv.Metrics()
	db.sizeReserve(db.dbMetrics.last)
	db.DiskFull() // probes, and so creates the reserve
	db.opened.Store(!db.opts.salvaging)
	db.compacting.Store(true) // compactions split sstables as set by groupTables
	db.compactions.UpdateGetAllowedWithoutPermission()
	if vfs.Root(db.opts.FS) == vfs.Default {
		db.files.Start(spareFiles)
	} else {
		db.files.Start(0)
	}
	return nil
}

// newDB creates the directory, and returns a DB in which Pebble is not open. The caller must stop its inUse.
func newDB(opts Options) (_ *DB, err error) {
	opts = opts.withDefaults()
	inUse := inuse.New(opts.FS, inuse.Options{Logger: opts.Logger, Disposable: func(path string) bool {
		return integrity.IsNumbered(opts.FS, opts.Dir, path)
	}})
	defer func() {
		if err != nil {
			inUse.Stop()
		}
	}()
	opts.FS = inUse.Unwrap()
	if err = resolveDir(&opts); err == nil {
		err = makePrivate(&opts)
	}
	if err != nil {
		if opts.Lock != nil {
			err = errors.Join(err, opts.Lock.Close())
		}
		return nil, err
	}
	files := openfiles.NewWaiter(opts.Logger)
	space := volume.New(volume.Options{
		FS: opts.FS, Dir: opts.Dir, Logger: opts.Logger, Clock: opts.Clock, Guard: opts.GuardSpace, MemTableBytes: opts.MemTableBytes,
	})
	opts.MemTableBytes = space.MemTableBytes(opts.MemTableBytes)
	retrying := diskfs.RetryFS{FS: inUse.IfNeeded(), Files: files}
	if opts.exposed {
		retrying.FS = diskfs.PrivateFS{FS: retrying.FS}
	}
	var db *DB
	opts.FS = &integrity.ReadsFS{FS: retrying, Damaged: func(e *integrity.FileError) { db.fileDamaged(e.Path, e) }}
	db = &DB{
		plainFS: &integrity.ReadsFS{FS: retrying},
		closing: make(chan struct{}),
		failed:  make(chan struct{}),
		opts:    opts,
		volume:  space,
		files:   files,
		inUse:   inUse,
		garbage: garbage{passing: make(chan struct{}, 1), merging: make(chan struct{}, 1), files: make(map[uint64]fileGarbage)},
		damages: damages{reported: make(map[string]bool), shards: make(map[base.ShardID]error)},
		blobs: tuning.NewBlobMerger(tuning.BlobOptions{
			Shrink:               opts.Shrink,
			TableBytes:           space.TableBytes(opts.Shrink.TableSize(tuning.TableBytes)),
			FragmentedReferences: opts.FragmentedReferences,
			SpareBytes:           func() int64 { return space.Usage().Free - space.Headroom() },
		}),
	}
	db.damages.record = integrity.NewRecord(db.plainFS, opts.Dir)
	db.fs = diskfs.NewFailStopFS(space.ReserveFS(opts.FS), opts.Dir, func(err error) { _ = db.Fail(err) })
	db.watcher = integrity.NewWatcher(integrity.WatchOptions{
		FS: db.fs, Dir: opts.Dir, Fail: db.Fail, ValueFileLost: db.valueFileLost,
	})
	db.wal = volume.NewWAL(space, diskfs.MarkerFS{FS: db.watcher.FS()})
	db.blobFS = &integrity.BlobFS{FS: db.wal.FS(), Damaged: db.fileDamaged}
	db.compactions = tuning.NewScheduler(db.blobs, db.compactionsHeld)
	return db, nil
}

// resolveDir creates the directory and makes its path canonical. The store must keep creating files
// there if the process changes its working directory, and the in-process lock is keyed by path.
func resolveDir(o *Options) error {
	onDisk := cryptfs.Raw(o.FS) == vfs.Default
	if onDisk {
		abs, err := filepath.Abs(o.Dir)
		if err != nil {
			return fmt.Errorf("opening %s: %w", o.Dir, err)
		}
		o.Dir = abs
	}
	if err := diskfs.MakeDir(o.FS, o.Dir); err != nil {
		return fmt.Errorf("creating %s: %w", o.Dir, err)
	}
	if onDisk {
		real, err := filepath.EvalSymlinks(o.Dir)
		if err != nil {
			return fmt.Errorf("opening %s: %w", o.Dir, err)
		}
		o.Dir = real
	}
	return nil
}

// openPebble opens Pebble, and recovers from its panics on some kinds of corruption.
func openPebble(db *DB) (p *pebble.DB, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("opening %s: %w in %s: %v", db.opts.Dir, storetype.ErrCorrupt, db.fs.LastRead(), r)
		}
	}()
	lock, err := db.lockDirectory()
	if err != nil {
		return nil, err
	}
	db.lock = lock
	defer func() {
		if p == nil {
			err = errors.Join(err, lock.Close())
		}
	}()
	verified, names, err := db.salvageAtOpen(lock)
	// A salvage opens its copy with stand-ins for the damaged files, and so continues after that verification error.
	if _, standIns := errors.AsType[*integrity.DamagedError](err); err != nil && !(standIns && db.opts.salvaging) {
		return nil, fmt.Errorf("opening %s: %w", db.opts.Dir, err)
	}
	names, err = db.prepareSpace(lock, names)
	if err == nil {
		// The options hold no data, and Pebble would fail if they were damaged.
		err = db.watcher.Load(verified, slices.DeleteFunc(slices.Clone(names), integrity.IsOptions))
	}
	if err != nil {
		return nil, db.openError(err)
	}
	fileBytes := db.opts.Shrink.ValueSize(valueFileBytes)
	if db.opts.ApartBytes > 0 {
		fileBytes = SmallValueFileBytes
	}
	db.values, err = vlog.Open(db.watcher.FS(), db.opts.Dir, db.volume.Scaled(fileBytes, 2), db.opts.Logger)
	if err != nil {
		return nil, db.openError(err)
	}
	o := PebbleOptions(db)
	// Pebble counts its memtables against the cache, and keeps two of them even after the writes have stopped.
	o.Lock, o.Cache = lock, pebble.NewCache(db.opts.CacheBytes+2*db.opts.MemTableBytes)
	defer o.Cache.Unref() // the database holds its own reference
	db.blocks.Cache = kv.CacheOf(o.Cache)
	o.Experimental.CompactionScheduler = db.compactions
	o.DisableConsistencyCheck = true // part of verifyFiles
	opening := diskfs.NewOpeningFS(o.FS, names, db.Fail)
	defer opening.Opened()
	o.FS = opening
	defer func() {
		if p == nil {
			db.fs.Release()
			db.compactions.Unregister()
			db.fs.Abandon()
		}
	}()
	p, err = pebble.Open(db.opts.Dir, o)
	if err != nil {
		return nil, errors.Join(db.Failure(), db.openError(err))
	}
	return p, nil
}

// prepareSpace frees the space needed to open a directory on a full volume. names lists the directory, and the
// result lists what is left.
func (db *DB) prepareSpace(lock *pebble.Lock, names []string) ([]string, error) {
	if _, free, err := db.DiskUsage(); err == nil && free < uint64(db.volume.Headroom()) {
		if err := db.removeObsolete(lock, names); err != nil { // if it matters, Pebble's Open fails too
			db.opts.Logger.Warn("removing obsolete files before opening failed", "dir", db.opts.Dir, "err", err)
		}
		names, err = db.opts.FS.List(db.opts.Dir)
		if err != nil {
			return nil, err
		}
	}
	db.volume.AdoptReserve(names)
	return names, nil
}

func (db *DB) removeObsolete(lock *pebble.Lock, names []string) error {
	o, release := readOnlyOptions(db, lock)
	defer release()
	return volume.RemoveObsolete(db.opts.FS, db.opts.Dir, names, o, db.Failure)
}

func (db *DB) openError(err error) error {
	if pebble.IsCorruptionError(err) || errors.Is(err, fs.ErrNotExist) {
		// The replay, which precedes Pebble's writes, has failed to load an sstable that a write-ahead log adds.
		return fmt.Errorf("opening %s: %w in %s: %w; %s", db.opts.Dir, storetype.ErrCorrupt, db.fs.LastRead(), err, integrity.Remedy)
	}
	return fmt.Errorf("opening %s: %w", db.opts.Dir, err)
}

// lockDirectory locks the directory for this DB. It returns ErrLocked if another DB, in any
// process, holds the lock.
func (db *DB) lockDirectory() (*pebble.Lock, error) {
	fsys := diskfs.LockingDir(db.opts.FS)
	if db.opts.Lock != nil {
		fsys = diskfs.Holding(fsys, db.opts.Lock)
	}
	lock, err := pebble.LockDirectory(db.opts.Dir, fsys)
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", db.opts.Dir, lockError(err))
	}
	return lock, nil
}

// LockDir creates a directory and locks it as Open does, for Options.Lock. It returns ErrLocked if the lock is held.
func LockDir(fsys FS, dir string) (io.Closer, error) {
	if err := diskfs.MakeDir(fsys, dir); err != nil {
		return nil, err
	}
	lock, err := diskfs.LockingDir(fsys).Lock(fsys.PathJoin(dir, lockName))
	return lock, lockError(err)
}

// ShareDir is LockDir for readers, who exclude only a writer. The directory must exist.
func ShareDir(fsys FS, dir string) (io.Closer, error) {
	if _, err := fsys.Stat(dir); err != nil {
		return nil, err
	}
	lock, err := diskfs.ShareDir(fsys, fsys.PathJoin(dir, lockName))
	return lock, lockError(err)
}

// LockFile creates a file and its parent directories, and locks the file until Close. It returns
// ErrLocked if the lock is already held, in any process.
func LockFile(fsys FS, name string) (io.Closer, error) {
	if err := diskfs.MakeDir(fsys, fsys.PathDir(name)); err != nil {
		return nil, err
	}
	lock, err := diskfs.Locking(fsys).Lock(name)
	return lock, lockError(err)
}

func lockError(err error) error {
	switch {
	case errors.Is(err, syscall.EAGAIN):
		return ErrLocked
	case errors.Is(err, syscall.ENOLCK), errors.Is(err, errors.ErrUnsupported):
		return fmt.Errorf("file system cannot lock files, which is required to exclude other processes: %w; enable locking on "+
			"the mount, or use a directory on a local disk", err)
	}
	return err
}

// Exists reports whether dir contains a DB. It creates nothing. A nil fs means the OS file
// system.
func Exists(fs FS, dir string) (bool, error) {
	if fs == nil {
		fs = vfs.Default
	}
	if _, err := fs.Stat(dir); err != nil {
		return false, err
	}
	// Pebble looks only for its marker file, which may be lost. An interrupted salvage may have all files in its copy.
	// Pebble also cannot read an encrypted directory.
	isEvidence := func(name string) bool {
		return integrity.IsData(name) || salvage.IsCopy(name) || cryptfs.IsKeyFile(name)
	}
	if names, err := fs.List(dir); err == nil && slices.ContainsFunc(names, isEvidence) {
		return true, nil
	}
	desc, err := pebble.Peek(dir, fs)
	if err != nil {
		return false, fmt.Errorf("inspecting %s: %w", dir, err)
	}
	return desc.Exists, nil
}

package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/inuse"
	"github.com/leatlog/leat/internal/store/volume"
)

const (
	unfinishedDir = db.RestoreUnfinishedDir
	finishedDir   = db.RestoreFinishedDir
	lockName      = "LOCK"
	// chosenName is an empty file in unfinishedDir while a given time is restored.
	chosenName = "time-chosen"
)

// lostFilesMax is the number of unreadable files from which a restore tries no older snapshot.
const lostFilesMax = 32

// orderedNames is the number of names that checkOrder lists.
const orderedNames = 16

const retryingInterval = 30 * time.Second

// Target is the directory of a restore.
type Target struct {
	FS  db.FS
	Dir string
	// Keys, if not nil, encrypt Dir. They are for an FS that does not encrypt yet.
	Keys cryptfs.Keys
	// Progress is called often, by one goroutine at a time. It must not be nil.
	Progress func(Progress)
	// Retrying is called while the bucket is unavailable or stalls, by one goroutine at a time, at most every retryingInterval. It may be nil.
	Retrying func(error)
	// Strict fails the restore for an unreadable file, even if an older snapshot and the log could replace it.
	Strict bool
	// Locked means that the caller holds the directory's lock.
	Locked bool
	// Logger logs changes of permissions. It may be nil.
	Logger *slog.Logger
}

// Progress mirrors leat.RestoreProgress.
type Progress struct {
	Bytes, TotalBytes           int64
	LogObjects, TotalLogObjects int64
	Time                        time.Time
}

// Restore restores a time, or the newest state for the zero time, into a directory that is empty or does not exist.
// It writes nothing to the bucket. Once it has found the backup, it outlasts outages until ctx ends. It reuses the files of an
// interrupted restore.
func Restore(ctx context.Context, b bucket.Bucket, t Target, at time.Time) error {
	return t.locked(ctx, false, func() error {
		v, err := t.openView(ctx, b)
		if err != nil {
			return err
		}
		return t.restore(ctx, v, at, nil)
	})
}

// Finish completes a restore that was interrupted after its download. It fails if the download was interrupted, since
// the directory would otherwise open as an empty Log.
func Finish(t Target) error {
	fsys, dir := t.FS, t.Dir
	_, unfinished := fsys.Stat(t.path(unfinishedDir)) // first, because a running restore renames it
	_, finished := fsys.Stat(t.path(finishedDir))
	switch {
	case finished == nil:
		lock, err := t.lock()
		if err != nil {
			return fmt.Errorf("opening %s: %w", dir, err)
		}
		return errors.Join(t.moveUp(), lock.Close())
	case unfinished == nil:
		return &engine.DirectoryError{Dir: dir, Rule: "a restore into the directory is running or was interrupted; repeat the restore"}
	}
	return nil // opening the store reports an unreadable directory, and creates a missing one
}

func (t *Target) path(name string) string { return t.FS.PathJoin(t.Dir, name) }

func (t *Target) lock() (io.Closer, error) {
	if t.Locked {
		return io.NopCloser(nil), nil
	}
	return db.LockFile(t.FS, t.path(lockName))
}

// hasStore reports whether the directory has files of a store, even of a damaged one.
func (t *Target) hasStore() (bool, error) {
	names, err := t.FS.List(t.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return slices.Contains(names, finishedDir) || slices.ContainsFunc(names, db.OwnsFile), err
}

// checkEmpty fails if a restore could mix with the directory's files. With others, the program's own files may be there.
func (t *Target) checkEmpty(others bool) error {
	names, err := t.FS.List(t.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		ignored := name == lockName || name == unfinishedDir || name == "lost+found" || cryptfs.IsKeyFile(name)
		if !ignored && (!others || name == finishedDir || db.OwnsFile(name)) {
			return &engine.DirectoryError{Dir: t.Dir, Rule: fmt.Sprintf("directory is not empty (it has %q); restore into a new directory", name)}
		}
	}
	return nil
}

// locked calls fn with the directory locked, and empty apart from unfinishedDir. That stays if fn was only interrupted,
// or has found the writer running.
func (t *Target) locked(ctx context.Context, others bool, fn func() error) (err error) {
	if err := t.checkEmpty(others); err != nil {
		return err
	}
	lock, err := t.lock()
	if err != nil {
		return fmt.Errorf("restoring to %s: %w", t.Dir, err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := t.checkEmpty(others); err != nil {
		return err
	}
	t.FS, err = db.UnsealForWrite(t.FS, t.Dir, t.Keys, nil)
	if err != nil {
		return err
	}
	if t.Keys != nil {
		defer func() { err = errors.Join(err, db.RemoveUnusedKeys(t.FS, t.Dir)) }()
	}
	if err = fn(); err != nil && (ctx.Err() != nil || errors.Is(err, ErrFenced) || errors.Is(err, storetype.ErrRemote) && !isLost(err)) {
		return err
	}
	return errors.Join(err, inuse.Retrying(t.FS).RemoveAll(t.path(unfinishedDir)))
}

// Outlast returns a context whose requests to b are repeated during an outage.
func (t *Target) Outlast(ctx context.Context, b bucket.Bucket) context.Context {
	return bucket.Outlast(ctx, t.outages(b))
}

// openView is the function of that name, but outlasts an outage once it has found the backup.
func (t *Target) openView(ctx context.Context, b bucket.Bucket) (*view, error) {
	outages := t.outages(b)
	v, err := readView(bucket.ReportStalls(ctx, outages.Retrying), b)
	if err != nil {
		return nil, err
	}
	ctx = bucket.Outlast(ctx, outages)
	if v.head != nil {
		if err := checkOrder(ctx, b); err != nil {
			return nil, err
		}
	}
	return v, v.noticeLostLog(ctx)
}

// checkOrder lists enough of the log for a Bucket to notice that its store does not sort. The first name alone would
// pass for the end of the log.
func checkOrder(ctx context.Context, b bucket.Bucket) error {
	left := orderedNames
	for _, err := range bucket.Names(bucket.LimitPages(ctx, orderedNames), b, logPrefix, "") {
		left--
		if err != nil || left == 0 {
			return objectError("listing", err)
		}
	}
	return nil
}

func (t *Target) outages(b bucket.Bucket) bucket.Outages {
	var mu sync.Mutex
	var reported time.Time
	return bucket.Outages{
		Available: func(ctx context.Context) bool { return bucket.Responds(ctx, b, absentName) },
		Retrying: func(err error) {
			mu.Lock()
			defer mu.Unlock()
			if t.Retrying != nil && time.Since(reported) >= retryingInterval {
				reported = time.Now()
				t.Retrying(err)
			}
		},
	}
}

// restore downloads a time. Unless s is nil, it fences the writer before the result becomes visible.
func (t *Target) restore(ctx context.Context, v *view, at time.Time, s *successor) error {
	outages := t.outages(v.b)
	if s != nil {
		outages.Delayed = s.delayed
	}
	ctx = bucket.Outlast(ctx, outages)
	m, err := v.find(ctx, at)
	if err != nil {
		return err
	}
	if m.Encrypted && !cryptfs.Encrypts(t.FS) {
		return fmt.Errorf("%w: the backup is of an encrypted directory, and %s has no key; set one with Config.Encryption or "+
			"WithRestoreEncryption (--dir-key-file)", cryptfs.ErrKey, t.Dir)
	}
	d := &download{view: v, m: m, at: at, fs: t.FS, dir: t.path(unfinishedDir), report: t.Progress, strict: t.Strict, successor: s}
	known := len(v.lostFiles)
	if err = d.run(ctx); err == nil && s != nil {
		err = s.fence(ctx, v)
	}
	if err == nil {
		err = inuse.Retrying(t.FS).Rename(d.dir, t.path(finishedDir))
	}
	if volume.IsNoSpace(err) {
		err = fmt.Errorf("%w: restoring to %s needs %d bytes and the size of %d log objects; enlarge the volume: %w",
			storetype.ErrDiskFull, t.Dir, d.progress.TotalBytes, d.progress.TotalLogObjects, err)
	}
	if err == nil {
		return t.moveUp()
	}
	if ctx.Err() != nil || t.Strict || len(v.lostFiles) == known || len(v.lostFiles) >= lostFilesMax {
		return err
	}
	return t.restore(ctx, v, at, s)
}

// moveUp moves the files of finishedDir into the directory. It can be repeated after a crash.
func (t *Target) moveUp() error {
	from := t.path(finishedDir)
	names, err := t.FS.List(from)
	if err == nil {
		err = diskfs.SyncDir(t.FS, t.Dir)
	}
	// Until now, the subdirectory has kept other users from the files.
	logger := cmp.Or(t.Logger, slog.New(slog.DiscardHandler))
	if err == nil && cryptfs.Raw(t.FS) == db.Disk() && !diskfs.MakePrivate(t.Dir, db.IsLogEntry, logger) {
		err = diskfs.MakeEntriesPrivate(from, func(string) bool { return true }, logger)
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if name == lockName || name == spoolName || name == chosenName {
			continue
		}
		// After a power loss, a file may be in both directories.
		if _, err := t.FS.Stat(t.path(name)); err == nil {
			continue
		}
		if err := inuse.Retrying(t.FS).Rename(t.FS.PathJoin(from, name), t.path(name)); err != nil {
			return err
		}
	}
	// After a power loss, the directory may also have both names. Finish relies on the order.
	for _, dir := range []string{t.path(unfinishedDir), from} {
		if err := diskfs.SyncDir(t.FS, t.Dir); err != nil {
			return err
		}
		if err := inuse.Retrying(t.FS).RemoveAll(dir); err != nil {
			return err
		}
	}
	return diskfs.SyncDir(t.FS, t.Dir)
}

package archive

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/inuse"
)

const (
	// checkpointDir is the subdirectory of a store that holds the checkpoint which is being uploaded.
	checkpointDir = db.UploadDir
	// fullDiskTime is how long a checkpoint may keep deleted files on a full disk.
	fullDiskTime = time.Minute
)

var (
	errOvertaken = errors.New("the log had a gap while the checkpoint was created")
	errDiskFull  = fmt.Errorf("%w: the checkpoint was given up to free deleted files", storetype.ErrDiskFull)
)

// RemoveCheckpoint removes the checkpoint that a crash has left in the directory of an open store, where it would keep
// deleted files. It must precede Backup.Start.
func RemoveCheckpoint(fsys db.FS, dir string) error {
	path := fsys.PathJoin(dir, checkpointDir)
	if _, err := fsys.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return inuse.Discard(fsys, path)
}

// newCheckpointPath discards the earlier checkpoints in parent, and returns a path that none of them has. They stay
// for as long as another program has one of their files open.
func newCheckpointPath(fsys db.FS, parent string) (string, error) {
	if err := inuse.Discard(fsys, parent); err != nil {
		return "", err
	}
	left, err := fsys.List(parent)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	name := "checkpoint"
	for n := 2; slices.ContainsFunc(left, func(old string) bool { return strings.HasPrefix(old, name) }); n++ {
		name = fmt.Sprint("checkpoint-", n)
	}
	return fsys.PathJoin(parent, name), nil
}

// snapshot uploads a checkpoint while the log continues.
func (b *Backup) snapshot(last *schedule) (err error) {
	w, m := b.w.Load(), new(manifest)
	if err := w.keepIdentity(b.ctx); err != nil {
		return err
	}
	m.Needs, err = b.source.Needs(b.ctx)
	if err != nil { // before the checkpoint, whose floors can only be higher
		return err
	}
	w.keepSegments(m.Needs)
	fsys := b.store.FS()
	m.Encrypted = cryptfs.Encrypts(fsys)
	u := &upload{w: w, fs: b.store.ReadFS(), begin: func(int64) {}, damaged: b.reportVerification}
	gapSince := b.beginSnapshot(m, u)
	logged := b.logged.Load()
	parent := fsys.PathJoin(b.dir, checkpointDir)
	u.dir, err = newCheckpointPath(fsys, parent)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, inuse.Discard(fsys, parent)) }()
	if err := b.source.Checkpoint(u.dir); err != nil {
		return err
	}
	m.Through = b.tap.End()
	m.Time = b.Clock.Now().UTC()
	began, skew := time.Now(), w.clock.skew()
	u.done = func(path string, bytes int64) error {
		if full, _ := b.store.DiskFull(); full != nil && bytes > 0 && time.Since(began) > fullDiskTime {
			return errDiskFull // the next attempt reuses the uploaded files
		}
		return inuse.Discard(fsys, path) // the store may have deleted its own link
	}
	m.Files, err = u.run(b.ctx)
	if err != nil {
		return err
	}
	if err := b.linkToLog(m, gapSince); err != nil {
		return err
	}
	m.Step = w.lastHeader().Step
	if m.GapSince.IsZero() {
		m.Step = stepBetween(w.newest.skew, skew)
	}
	if err := w.writeManifest(b.ctx, m); err != nil {
		return err
	}
	uncollected := m.Time.Sub(last.collected).Abs()
	b.collectionDue.Store(uncollected >= w.collectionPeriod())
	b.collectionOverdue.Store(w.newest.from == 0 && uncollected >= 2*w.collectionPeriod())
	if err := b.publish(m, skew); err != nil {
		return err
	}
	b.logged.Add(-logged)
	last.time, last.through, last.needs, last.uncollected = m.Time, m.After, m.Needs, true
	last.weighed = m.Time
	last.setFiles(m.Files, logged)
	last.unverified, last.damaged = true, false
	b.Logger.Debug("backup snapshot uploaded", "snapshot", m.at.snapshotName(), "files", len(m.Files), "took", time.Since(began))
	return nil
}

// beginSnapshot makes sure that the log has all later commits. It returns the time up to which the backup is restorable
// if the log has ended.
func (b *Backup) beginSnapshot(m *manifest, u *upload) (gapSince time.Time) {
	w := b.w.Load()
	w.mu.Lock()
	tap := b.tapState()
	after, resumed := b.tap.Resume()
	if b.gaveUp.Swap(false) {
		b.discardLocked(after)
		resumed = true
	}
	m.From, m.After, u.base, u.since = w.head.at.Seq+1, after, b.state.Snapshot, b.state.Since
	gap := resumed && b.run.shipped > 0
	if resumed {
		if b.run.restorable && tap.BehindSince.After(w.head.Restorable) { // nothing changed in between
			w.head.Restorable = tap.BehindSince.Add(-1).UTC()
		}
		b.run = run{shipped: after}
	}
	gapSince = w.head.Restorable
	w.mu.Unlock()
	if gap {
		b.mu.Lock()
		b.status.Gaps++
		b.mu.Unlock()
		err := fmt.Errorf("%w: the backup has a gap: %w", storetype.ErrRemote, tap.Paused)
		b.faults.Repeated(slog.LevelWarn, "gap", err, "the backup log was interrupted; continuing with a snapshot")
		b.source.OnFailure(err, b.Status().Lag)
	}
	return gapSince
}

// linkToLog uploads the commits that may be in the checkpoint, and records in m whether the log continues it.
func (b *Backup) linkToLog(m *manifest, gapSince time.Time) error {
	w := b.w.Load()
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := b.shipLocked(m.Through); err != nil {
		return err
	}
	switch m.HasLog = b.run.shipped >= m.Through; {
	case !m.HasLog && b.run.restorable && b.run.shipped > m.After:
		return errOvertaken // the checkpoint may lack commits that are confirmed
	case !m.HasLog && b.run.restorable:
		m.GapSince = w.head.Restorable
	case !b.run.restorable:
		m.GapSince = gapSince
	}
	return nil
}

// publish makes a manifest count. skew is that of the clock at its time.
func (b *Backup) publish(m *manifest, skew time.Duration) error {
	w := b.w.Load()
	w.mu.Lock()
	defer w.mu.Unlock()
	b.state.Snapshot, b.state.Tail.File = m.at, newestTable(m.Files)
	b.state.Mark++
	if err := b.syncLocked(w); err != nil {
		return err
	}
	upTo, asOf := m.After, m.Time
	if m.HasLog {
		upTo = b.run.shipped
		if upTo > m.Through {
			asOf = b.run.time
		}
	}
	w.newest.from, w.newest.skew, w.readBack = m.From, skew, readBack{}
	err := w.appendLocked(b.ctx, nil, func(h *header) {
		h.Mark, h.Snapshot, h.Through, h.Restorable = b.state.Mark, m.at, m.Through, asOf
		h.ClosedUntil = time.Time{}
	})
	if err != nil {
		return err
	}
	b.run.restorable = m.HasLog
	b.mu.Lock()
	b.status.Snapshots++
	b.mu.Unlock()
	b.confirm(upTo, asOf)
	return nil
}

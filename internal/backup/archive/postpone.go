package archive

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"
)

const (
	// tableBytesFree is the size of new sstables that never postpones a snapshot.
	tableBytesFree = 256 << 10
	// logBytesPerTableByte is how much log a snapshot must replace for each further byte.
	logBytesPerTableByte = 2
	// postponedRetentions bounds the age of the newest snapshot, in retentions of at most defaultRetention.
	postponedRetentions = 7
	// postponedBytesPerHour bounds the log of a postponed snapshot, which verifyCommits downloads.
	postponedBytesPerHour = 16 << 20
)

// postpone reports whether a periodic snapshot would mostly upload old records again. A few writes to each partition make
// Pebble rewrite all its sstables, and the log restores the same states.
func (b *Backup) postpone(last *schedule) bool {
	w, now := b.w.Load(), b.Clock.Now()
	// A period can describe only one step of the clock.
	if age := now.Sub(last.time); age < 0 || age >= w.postponementMax() || stepBetween(w.newest.skew, w.clock.skew()) != 0 {
		return false
	}
	if float64(b.logged.Load()) > postponedBytesPerHour*now.Sub(last.time).Hours() {
		return false
	}
	// If a read fails, the snapshot meets the same error, and reports it.
	if needs, err := b.source.Needs(b.ctx); err != nil || b.store.HasRemote() && !slices.Equal(needs.Deleted, last.needs.Deleted) {
		return false
	}
	added, removed, err := b.changedFiles(last.files)
	if err != nil || max(added, last.excess) <= tableBytesFree+b.logged.Load()/logBytesPerTableByte+max(removed-added, 0) {
		return false
	}
	last.weighed, w.readBack.needed = now, true
	return true
}

// setFiles records the files of a snapshot that has replaced a log of some size.
func (s *schedule) setFiles(files []file, logged int64) {
	sizes := make(map[string]int64, len(files))
	s.excess = -logged
	for _, f := range files {
		if _, had := s.files[f.Path]; !had && s.files != nil && isTable(f.Path) {
			s.excess += f.Size
		}
		sizes[f.Path] = f.Size
	}
	s.files = sizes
}

func isTable(path string) bool { return strings.HasSuffix(path, ".sst") }

func (w *writer) postponementMax() time.Duration {
	if w.retention == unknownRetention {
		return postponedRetentions * defaultRetention
	}
	return postponedRetentions * min(w.retention, defaultRetention)
}

// changedFiles returns the size of the store's sstables that a snapshot lacks, and that of the snapshot's files that the store
// has removed. Other new files hold new records, which any later snapshot would upload too.
func (b *Backup) changedFiles(snapshot map[string]int64) (added, removed int64, err error) {
	fsys := b.store.FS()
	for path, size := range snapshot {
		if _, err := fsys.Stat(localPath(fsys, b.dir, path)); errors.Is(err, fs.ErrNotExist) {
			removed += size
		} else if err != nil {
			return 0, 0, err
		}
	}
	names, err := fsys.List(b.dir)
	for _, name := range names {
		if _, known := snapshot[name]; known || !isTable(name) {
			continue
		}
		if info, err := fsys.Stat(fsys.PathJoin(b.dir, name)); err == nil {
			added += info.Size()
		} else if !errors.Is(err, fs.ErrNotExist) {
			return 0, 0, err
		}
	}
	return added, removed, err
}

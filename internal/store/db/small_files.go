package db

import (
	"bytes"
	"context"
	"fmt"
	"time"
)

const (
	// smallFileShare is the share of a memtable, as a divisor, up to which a file is small. A merge rewrites at most
	// that much for each file that it removes.
	smallFileShare = 64
	// smallFilesMin is the number of adjacent small files that are merged.
	smallFilesMin = 16
	// closeMergeTime is how long Close starts merges, for programs that end before their first Sweep.
	closeMergeTime = 2 * time.Second
)

// mergeSmallFiles merges adjacent small sstables, and their blob files. A checkpoint or Close flushes however little
// was written, and Pebble never compacts sstables that do not overlap, as those of appended batches. The caller must
// hold census.mu.
func (db *DB) mergeSmallFiles(ctx context.Context) error {
	c := &db.census
	// A merge that achieves nothing is not repeated until there are more files.
	c.files = min(c.files, db.countFiles())
	if db.countFiles() < c.files+smallFilesMin {
		return nil
	}
	if db.volume.Full() || db.compactions.Held() || db.damages.due.Load() || !db.garbage.tryMerging() {
		return nil
	}
	defer db.garbage.endMerging()
	defer func() { c.files = db.countFiles() }()
	all, err := db.tableRuns()
	if err != nil {
		return err
	}
	for _, runs := range all {
		for _, r := range db.smallRuns(runs) {
			if r.files < smallFilesMin || bytes.Equal(r.from, r.to) || db.volume.Usage().Spare < 2*r.stored {
				continue
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			err := db.overlap(r.from, r.to)
			if err == nil {
				err = db.compactions.Merge(ctx, db.kv, r.from, r.to)
			}
			if err != nil {
				return fmt.Errorf("merging the files of keys %x to %x: %w", r.from, r.to, err)
			}
		}
	}
	return nil
}

func (db *DB) countFiles() int64 {
	m := db.kv.Metrics()
	return m.Total().TablesCount + int64(m.BlobFiles.LiveCount)
}

// smallRuns returns the runs whose files are small on average. It joins adjacent ones that may share an sstable.
func (db *DB) smallRuns(runs []tableRun) (small []tableRun) {
	var end []byte // of the span that the last one is in; nil if nothing may join it
	for _, r := range runs {
		switch {
		case r.unknown || float64(r.stored) > r.files*float64(db.opts.MemTableBytes/smallFileShare):
			end = nil
		case bytes.Compare(r.from, end) < 0 && small[len(small)-1].stored < db.opts.MemTableBytes:
			last := &small[len(small)-1]
			last.to, last.files, last.stored = r.to, last.files+r.files, last.stored+r.stored
		default:
			small = append(small, r)
			_, end, _ = db.tableSpan(r.from) // never fails
		}
	}
	return small
}

// mergeAtClose is mergeSmallFiles for Close, after all other calls have ended.
func (db *DB) mergeAtClose() {
	ctx, cancel := context.WithTimeout(context.Background(), closeMergeTime)
	defer cancel()
	db.census.mu.Lock()
	defer db.census.mu.Unlock()
	if err := db.mergeSmallFiles(ctx); err != nil && ctx.Err() == nil {
		db.opts.Logger.Warn("merging small files failed", "err", err)
	}
}

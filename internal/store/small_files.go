package store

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
func (s *Store) mergeSmallFiles(ctx context.Context) error {
	c := &s.census
	// A merge that achieves nothing is not repeated until there are more files.
	c.files = min(c.files, s.countFiles())
	if s.countFiles() < c.files+smallFilesMin {
		return nil
	}
	if s.volume.Full() || s.compactions.Held() || s.damages.due.Load() || !s.garbage.tryMerging() {
		return nil
	}
	defer s.garbage.endMerging()
	defer func() { c.files = s.countFiles() }()
	all, err := s.tableRuns()
	if err != nil {
		return err
	}
	for _, runs := range all {
		for _, r := range s.smallRuns(runs) {
			if r.files < smallFilesMin || bytes.Equal(r.from, r.to) || s.volume.Usage().Spare < 2*r.stored {
				continue
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			err := s.overlap(r.from, r.to)
			if err == nil {
				err = s.compactions.Merge(ctx, s.db, r.from, r.to)
			}
			if err != nil {
				return fmt.Errorf("merging the files of keys %x to %x: %w", r.from, r.to, err)
			}
		}
	}
	return nil
}

func (s *Store) countFiles() int64 {
	m := s.db.Metrics()
	return m.Total().TablesCount + int64(m.BlobFiles.LiveCount)
}

// smallRuns returns the runs whose files are small on average. It joins adjacent ones that may share an sstable.
func (s *Store) smallRuns(runs []tableRun) (small []tableRun) {
	var end []byte // of the span that the last one is in; nil if nothing may join it
	for _, r := range runs {
		switch {
		case r.unknown || float64(r.stored) > r.files*float64(s.opts.MemTableBytes/smallFileShare):
			end = nil
		case bytes.Compare(r.from, end) < 0 && small[len(small)-1].stored < s.opts.MemTableBytes:
			last := &small[len(small)-1]
			last.to, last.files, last.stored = r.to, last.files+r.files, last.stored+r.stored
		default:
			small = append(small, r)
			_, end, _ = s.tableSpan(r.from) // never fails
		}
	}
	return small
}

// mergeAtClose is mergeSmallFiles for Close, after all other calls have ended.
func (s *Store) mergeAtClose() {
	ctx, cancel := context.WithTimeout(context.Background(), closeMergeTime)
	defer cancel()
	s.census.mu.Lock()
	defer s.census.mu.Unlock()
	if err := s.mergeSmallFiles(ctx); err != nil && ctx.Err() == nil {
		s.opts.Logger.Warn("merging small files failed", "err", err)
	}
}

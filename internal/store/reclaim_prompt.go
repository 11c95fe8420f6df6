package store

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// fullGarbageRatio replaces blobGarbageRatio while the disk is full.
const fullGarbageRatio = 0.1

// SpaceNews returns a channel that is signaled when ReclaimPromptly may have work: a partition was
// dropped or emptied, or the disk became full. It supports one receiver.
func (s *Store) SpaceNews() <-chan struct{} { return s.volume.News() }

// partitionEmptied signals SpaceNews. After a large removal the last value log file may be mostly garbage,
// so it is rolled: ReclaimPromptly would otherwise move all that is appended until then into Pebble.
func (s *Store) partitionEmptied(bytes int64) {
	if bytes > s.values.FileBytes()/smallestValueFile {
		s.values.Roll()
	}
	s.volume.Notify()
}

// PromptBytes returns the minimum garbage that justifies a ReclaimPromptly.
func (s *Store) PromptBytes() int64 { return s.volume.Scaled(reclaimDueBytes, 32) }

// LogsHoldSpace reports whether a Raft log keeps at least PromptBytes from being reclaimed.
func (s *Store) LogsHoldSpace() bool {
	s.raft.mu.Lock()
	ids := slices.Collect(maps.Keys(s.raft.shards))
	s.raft.mu.Unlock()
	return slices.ContainsFunc(ids, func(id base.ShardID) bool {
		bytes, _, err := s.HeldByLog(id)
		return err == nil && bytes >= s.PromptBytes() // a log that cannot be read cannot be released either
	})
}

// garbageRatio is the share of a file's values that must be unused before the file is rewritten.
func (s *Store) garbageRatio() float64 {
	if s.volume.Full() {
		return fullGarbageRatio
	}
	return blobGarbageRatio
}

// blobRewriteRatio is garbageRatio for Pebble, which cannot abandon a rewrite that runs out of space.
func (s *Store) blobRewriteRatio() float64 {
	if s.volume.Usage().Spare < s.opts.MemTableBytes {
		return 1 // never
	}
	return min(s.garbageRatio(), s.blobs.GarbageRatio())
}

// ReclaimPromptly is Reclaim for a caller that is waiting for the space. It also shrinks the
// write-ahead log and, on a full disk, searches for garbage that Reclaim skipped or does not track.
// It is cheap when there is nothing to do. Calls must not overlap.
func (s *Store) ReclaimPromptly(ctx context.Context) (err error) {
	full, _ := s.DiskFull()
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	defer s.recoverPanic("reclaiming space", &err)
	if err := s.diskErr(); err != nil {
		return err
	}
	g := &s.garbage
	search := full != nil && !g.searched
	g.searched = full != nil
	if search {
		g.requestScan()
	}
	due := search || g.total() >= s.PromptBytes()
	if due {
		err = errors.Join(s.closeOldViews(s.opts.Clock.Now(), false), s.Reclaim(ctx))
	}
	if full != nil {
		err = errors.Join(err, s.Sweep(ctx))
	}
	logged := s.wal.Shrinkable()
	if logged >= s.PromptBytes() && (due && !search || full != nil && s.volume.Usage().Depleted) {
		err = errors.Join(err, s.shrinkWAL())
	}
	m := s.db.Metrics()
	s.volume.SetDatabaseBytes(int64(s.wal.DatabaseBytes(m)))
	return errors.Join(err, s.rewriteBlobs(m, s.PromptBytes()))
}

package store

import (
	"cmp"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/vlog"
)

const (
	// valueFileBytes is the size at which a value log file is rolled. A single batch may be larger.
	valueFileBytes = 64 << 20
	// smallValueFileBytes replaces valueFileBytes when Options.ApartBytes is set.
	smallValueFileBytes = 256 << 10
	// minValueLogBytes is the minimum size of a batch in the value log. Smaller batches are better
	// kept in Pebble, which sorts them by partition.
	minValueLogBytes = 8 << 10
	// minValueLogCommit is the minimum total size of such batches in a commit. Below it, writing
	// them twice is cheaper than an fsync of another file.
	minValueLogCommit = 128 << 10
	// minStreamCommit replaces minValueLogCommit for streamCommits commits after one that reached it.
	// The commits of a steady stream vary around that size, and the smaller ones would fill memtables,
	// whose flushes delay all commits.
	minStreamCommit, streamCommits = 32 << 10, 16
)

// commitThreshold returns the size from which the next group commit, with largeBytes of large
// batches, uses the value log. Only the commit leader calls it.
func (s *Store) commitThreshold(largeBytes int) int64 {
	switch left := &s.committer.streamLeft; {
	case int64(largeBytes) >= s.opts.Shrink.ValueSize(minValueLogCommit):
		*left = streamCommits
	case *left > 0:
		*left--
		return minStreamCommit
	}
	return minValueLogCommit
}

// useValueLog reports whether a commit's large batches, largeBytes in total, reach least and go to the
// value log. If so, the caller must hold vlog.Log.Commits until the commit is applied to Pebble.
func (s *Store) useValueLog(largeBytes int, least int64) (bool, error) {
	if largeBytes == 0 || s.opts.ApartBytes == 0 && int64(largeBytes) < s.opts.Shrink.ValueSize(least) {
		return false, nil
	}
	return true, s.raiseFormat(formatValues)
}

// largeBytes returns the size of a batch that is eligible for the value log, or 0.
func (s *Store) largeBytes(b []byte) int {
	if least := cmp.Or(s.opts.ApartBytes, int(s.opts.Shrink.ValueSize(minValueLogBytes))); len(b) < least {
		return 0
	}
	return len(b)
}

// setData stores a batch under its data key. If apart is set, a large batch goes to the value log,
// which must be synced before b is applied.
func (s *Store) setData(b *pebble.Batch, p base.PartitionID, at base.Offset, batch []byte, apart bool) error {
	if !apart || s.largeBytes(batch) == 0 {
		op := b.SetDeferred(keys.EntryLen, len(batch))
		keys.PutEntry(op.Key, keys.KindData, p, at)
		copy(op.Value, batch)
		return op.Finish()
	}
	ref, err := s.values.Write(batch)
	if err != nil {
		return s.fail(err)
	}
	op := b.SetDeferred(keys.EntryLen, vlog.RefLen)
	keys.PutEntry(op.Key, keys.KindData, p, at)
	ref.Put(op.Value)
	if err := op.Finish(); err != nil {
		return err
	}
	op = b.SetDeferred(keys.ValueLen, 0)
	keys.PutValue(op.Key, ref.File, p, at)
	return op.Finish()
}

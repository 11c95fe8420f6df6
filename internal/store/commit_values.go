package store

import "github.com/leatlog/leat/internal/store/kv"

// largeBatches says where a commit stores the batches that are large enough for the value log.
type largeBatches int8

const (
	inPebble largeBatches = iota
	inValueLog
	inValueLogLater // see handOverAndWriteValues
)

// writesApart reports whether the large batches of a commit go to the value log; see UseValueLog.
func (s *Store) writesApart(tasks []*task) (bool, error) {
	if tasks[0].lane == passingLane { // has no large batch, and must not count as a pause of the stream beside it
		return false, nil
	}
	large := 0
	for _, t := range tasks {
		for _, a := range t.appends {
			large += s.LargeBytes(a.Batch)
		}
	}
	return s.UseValueLog(large, s.commitThreshold(large))
}

// handOverAndWriteValues hands over leadership, and writes the batches that build has left for the value log.
//
// Only the passing lane starts a commit meanwhile. One of the main lane could not write its own batches yet, and would
// only take a place. A small append to one of its partitions would then miss that commit, and wait for a further one.
func (s *Store) handOverAndWriteValues(b *kv.Batch, tasks []*task) error {
	c := &s.committer
	c.change(func() { c.leading, c.queue.writingValues = false, true })
	defer c.change(func() { c.queue.writingValues = false })
	for _, t := range tasks {
		for _, a := range t.appends {
			if !isStored(a) || s.LargeBytes(a.Batch) == 0 {
				continue
			}
			if err := s.SetData(b, a.Partition.ID(), a.BaseOffset, a.Batch, true); err != nil {
				return err
			}
		}
	}
	return nil
}

const (
	// minValueLogCommit is the minimum total size of the large batches in a commit. Below it, writing
	// them twice is cheaper than an fsync of another file.
	minValueLogCommit = 128 << 10
	// minStreamCommit replaces minValueLogCommit for streamCommits commits after one that reached it.
	// The commits of a steady stream vary around that size, and the smaller ones would fill memtables,
	// whose flushes delay all commits.
	minStreamCommit, streamCommits = 32 << 10, 32
	// A commit that has waited for two fsyncs is up to twice as large, so a stream could stay on the value
	// log only because it is there. During a stream, only a commit of twice minValueLogCommit extends it, and it
	// ends with probeCommits commits that take one fsync.
	probeCommits = 3
)

// commitThreshold returns the size from which the next group commit, with largeBytes of large
// batches, uses the value log. Only the commit leader calls it.
func (s *Store) commitThreshold(largeBytes int) int64 {
	left, least := &s.committer.streamLeft, int64(minValueLogCommit)
	if *left > 0 {
		*left, least = *left-1, 2*least
	}
	if int64(largeBytes) >= s.opts.Shrink.ValueSize(least) {
		*left = streamCommits + probeCommits
	}
	if *left >= probeCommits {
		return minStreamCommit
	}
	return least
}

package leat

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/maintenance"
	"github.com/leatlog/leat/internal/store"
)

// RetentionResult is the result of [Topic.ApplyRetention].
type RetentionResult struct {
	// Partitions is the number of partitions whose log start offset advanced.
	Partitions int
	// RecordsRemoved and BytesRemoved are the record count and stored size of the deleted batches,
	// excluding storage overhead.
	RecordsRemoved int64
	BytesRemoved   int64
	// Failed is the number of partitions that could not be inspected or trimmed.
	Failed int
}

// ApplyRetention enforces the topic's Retention and RetentionBytes immediately, instead of at the
// next RetentionCheckInterval, and blocks until the new log start offsets are durable. It does
// nothing if the topic's CleanupPolicy does not delete or its retention is unlimited.
//
// Retention deletes whole batches, oldest first, and never at or above the high watermark:
//
//   - By time, a batch is deleted once its largest timestamp is older than Retention by the Log's
//     clock, and all earlier batches are deleted. As in Kafka, this includes the newest batch; the
//     partition is then empty and its offsets continue. A timestamp further in the future than
//     MessageTimestampAfterMax, or one hour if that is Forever, is ignored, and its batch is
//     deleted with the next one.
//   - By size, batches are deleted as long as at least RetentionBytes remain, so a partition never
//     shrinks below the limit and keeps its newest batch.
//
// Retention stops at the first record that a queue with [QueueConfig].Keep still needs.
//
// Files that hold only deleted records are removed before the call returns or soon after. A file
// shared with other topics is rewritten in the background once more than half of the stored data is
// garbage. A large Log frees a small amount of small batches later; see "Reclaiming disk space" in
// docs/reference/storage.md.
//
// In a cluster, ApplyRetention can be called on any node; each partition's leader applies it to all
// replicas. A Log runs one retention pass at a time, including background passes; concurrent calls
// wait.
//
// A failing partition does not stop the others. The first error is returned and names its
// partition. It may be the context's error, [ErrTopicDeleted], [ErrClosed], [ErrStorageFailed],
// [ErrCorrupt] or, for a partition that has no leader for a minute, a [*LeaderError].
func (t *Topic) ApplyRetention(ctx context.Context) (RetentionResult, error) {
	r, err := t.log.maintenance.Retain(ctx, t.entry)
	return RetentionResult(r), public(err)
}

// CompactionResult is the result of [Topic.Compact]. In a cluster, all fields are summed over the
// replicas.
type CompactionResult struct {
	// Partitions is the number of partitions compacted, whether or not records were removed.
	Partitions int
	// RecordsRemoved counts superseded records, expired tombstones and records without a key.
	// BytesRemoved is their stored size.
	RecordsRemoved int64
	BytesRemoved   int64
	// BytesRead and BytesWritten are the I/O that Config.CompactionBytesPerSecond limits, including
	// that of temporary files.
	BytesRead    int64
	BytesWritten int64
}

// Compact compacts the topic's partitions immediately, regardless of their dirty ratio, and blocks
// until it is done. It keeps only the latest record of each key, and removes a tombstone once
// TopicConfig.DeleteRetention has passed since compaction first saw it. Records newer than
// MinCompactionLag are kept; SegmentAge and SegmentBytes apply only to background compaction.
// Offsets do not change.
//
// Partitions are compacted one at a time, throttled by Config.CompactionBytesPerSecond, while
// appends and reads continue. A partition waits for any other compaction in its size class: below
// 256 MiB, below 16 GiB, or larger. Internal topics have a class of their own. A partition is read
// at most twice; with more than about 900,000 keys, compaction uses temporary files in Config.Dir.
//
// Compact returns a [*ConfigError] if the topic's CleanupPolicy does not compact. Otherwise its
// error names the partition and is the context's error, [ErrTopicDeleted], [ErrClosed],
// [ErrStorageFailed] or [ErrCorrupt]. Work completed before an error is kept.
//
// In a cluster, Compact can be called on any node and compacts all replicas in parallel. Records
// still in a shard's Raft log, roughly the last 20,000 entries, are skipped until that log is
// truncated. A node that is down, or too old to support the call, does not block the others, and
// compacts in the background once it is back. The error names the failed nodes and their
// partitions, but matches the errors above only for local failures. Other nodes may continue for a
// few seconds after ctx is done.
func (t *Topic) Compact(ctx context.Context) (CompactionResult, error) {
	r, err := t.log.maintenance.Compact(ctx, t.entry)
	return CompactionResult(r), public(err)
}

func (l *Log) newMaintenance(e engine.Engine) *maintenance.Manager {
	cfg := &l.cfg
	return maintenance.New(maintenance.Options{
		Catalog: l.catalog, Calls: l.calls, Store: l.store, Engine: e, Clock: cfg.Clock, Logger: cfg.Logger, Labels: &l.labels,
		RetentionInterval:        cfg.RetentionCheckInterval,
		CompactionInterval:       cfg.CompactionInterval,
		CompactionBytesPerSecond: cfg.CompactionBytesPerSecond,
		CompactionLaneBytes:      cfg.Machine.CompactionLaneBytes,
		Scrub:                    store.ScrubOptions{BytesPerSecond: cfg.ScrubBytesPerSecond, Delay: cfg.Machine.ScrubDelay},
		ShareGroups:              e.ShareGroups,
		Queues:                   l.queueMaintainer,
		DeleteExpired:            l.updates.DeleteExpired,
		OnRemoved:                l.recordsRemoved,
		OnCompacted:              l.compacted,
	})
}

package member

import (
	"context"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
)

// locate finds where to read a partition: at the committed offset if it resumes, and otherwise at the member's Start. It
// returns the function that starts reading there.
func (m *Member) locate(ctx context.Context, o *Partition, committed coordhost.OffsetAndMetadata, resumes bool) (assign func() error, _ error) {
	part, err := m.env.Catalog.Find(o.tp)
	if err != nil {
		return nil, err
	}
	if coordinator.TopicID(part.Topic.ID) != o.topicID {
		return nil, engine.WithTopic(o.tp.Topic, engine.ErrTopicDeleted)
	}
	at, cfg, logStart := committed.Offset, part.Topic.Config(), part.At.LogStart()
	o.next, o.committed, o.epoch = at, at, committed.LeaderEpoch
	if !resumes {
		at, err = m.startOf(o).Offset(ctx, part, !m.opts.Consumer.Uncommitted)
		if err != nil {
			return nil, err
		}
		o.next, o.committed, o.epoch = 0, 0, -1
		hasRetention := cfg.CleanupPolicy.Deletes() && (cfg.Retention > 0 || cfg.RetentionBytes > 0)
		if m.opts.Start.Offset != nil || hasRetention {
			// Commit the start offset: a later start could be higher, and skip the records in between.
			o.next, o.committed = at, -1
		}
	}
	tombstonesFrom, isOurs := parseTombstonesFrom(committed.Metadata)
	o.pinned = committed.Metadata != "" && !isOurs
	if !cfg.CleanupPolicy.Compacts() || m.opts.Consumer.Reset != consume.ResetNone {
		tombstonesFrom = consume.Unchecked
	} else if !resumes || at <= logStart || committed.LeaderEpoch < 0 && !isOurs {
		// The group starts here. An offset without an epoch comes from a reset, which accepts what is missing, as Seek does.
		_, end, err := part.Bounds(ctx)
		if err != nil {
			return nil, err
		}
		tombstonesFrom = compactedTo(part, end)
	}
	return func() (err error) {
		o.cursor, err = m.consumer.Assign(part, at)
		if err != nil {
			return err
		}
		earliest := m.opts.Start.Offset == nil || logStart <= at && at <= part.At.LogStart()
		o.cursor.AtLogStart.Store(!resumes && earliest && at < part.At.HighWatermark())
		o.cursor.NeedsTombstonesFrom.Store(int64(tombstonesFrom))
		return nil
	}, nil
}

// startOf returns the Start of a partition without a committed offset.
func (m *Member) startOf(o *Partition) consume.Start {
	was := m.found[o.tp.Topic]
	newer := was.id != o.topicID || int(o.tp.Partition) >= was.partitions // than the member, as are all its records
	if newer || m.opts.Start.Offset == nil {
		return consume.Earliest()
	}
	return m.opts.Start
}

// compactedTo returns the first offset at which a group that starts now needs tombstones. Those below it have no older
// value left that the group could read. Only a local replica tells that offset, so the end stands in for it otherwise.
func compactedTo(part *catalog.Partition, end base.Offset) base.Offset {
	if local, err := part.Local(); err == nil {
		return max(local.CompactedTo(), local.TombstonesFrom())
	}
	return end
}

// tombstonesPrefix begins the metadata of a committed offset that is below the group's compactedTo, which follows in
// decimal. It lets a group resume its first pass over a compacted partition.
const tombstonesPrefix = "leat-tombstones-from="

func parseTombstonesFrom(metadata string) (from base.Offset, ok bool) {
	digits, ok := strings.CutPrefix(metadata, tombstonesPrefix)
	n, err := strconv.ParseInt(digits, 10, 64)
	if !ok || err != nil {
		return 0, false
	}
	return base.Offset(n), true
}

// offsetCommit returns the commit of a mark.
func (o *Partition) offsetCommit(at Mark) coordinator.OffsetCommit {
	c := coordinator.OffsetCommit{Topic: o.tp.Topic, ID: o.topicID, Partition: o.tp.Partition, Offset: at.Next, LeaderEpoch: at.Epoch}
	if from := o.cursor.NeedsTombstonesFrom.Load(); int64(at.Next) < from && from != consume.Unchecked {
		c.Metadata = tombstonesPrefix + strconv.FormatInt(from, 10)
	}
	return c
}

// Seek sets the position of a partition. The program thereby accepts that earlier tombstones may be missing.
func (m *Member) Seek(tp base.TopicPartition, to base.Offset) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o := m.owned[tp]; o != nil && to >= 0 {
		o.cursor.WaiveTombstones()
	}
	return m.consumer.Seek(tp, to)
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/leatlog/leat"
)

// onlyGroupHeader makes all queues of a topic but one skip a record. Its value is "topic/group".
const onlyGroupHeader = "leat-only-group"

// recovery copies one topic from a restored Log to the live one.
type recovery struct {
	restored, live *leat.Log
	topic          string
	keepNewer      bool
	out            io.Writer

	config leat.TopicConfig // of the restored topic
	groups []*group
	queues []string // that read the topic, and still exist in the live Log
	// expiredJobs are the waiting jobs that have no record in the topic, in the order of their offsets.
	expiredJobs []leat.Record
	// uncopied maps the other waiting jobs of a compacted topic to their queues. Copying a job's record removes its entry.
	uncopied map[leat.JobID][]string
}

// group has a consumer group's committed offsets in the restored topic, and their equivalents in the copy.
type group struct {
	name            string
	old, translated map[leat.TopicPartition]leat.OffsetAndMetadata
}

func (r *recovery) run(ctx context.Context) error {
	topic, err := r.restored.Topic(ctx, r.topic)
	if err != nil {
		return fmt.Errorf("%w; restore a time before the deletion", err)
	}
	r.config = topic.Config()
	if err := r.readGroups(ctx); err != nil {
		return err
	}
	if err := r.readQueues(ctx, topic); err != nil {
		return err
	}
	existing, err := r.existingTopic(ctx)
	if err != nil {
		return err
	}

	// Nothing has changed up to here.
	if err := r.divertSchedules(ctx); err != nil {
		return err
	}
	if existing != nil {
		if err := r.moveAside(ctx, existing); err != nil {
			return err
		}
	}
	if err := r.fill(ctx); err != nil {
		return fmt.Errorf("%w; the copy is incomplete, so delete topic %s and run this program again", err, r.topic)
	}
	if err := r.finish(ctx); err != nil {
		return fmt.Errorf("%w; the copy is complete, so set any schedules back to %s, and delete the topics %s and %s* yourself",
			err, r.topic, r.ticksTopic(), r.newerPrefix())
	}
	r.report()
	return nil
}

// readGroups finds the consumer groups of the restored topic, and checks that their offsets can be set in the live Log.
func (r *recovery) readGroups(ctx context.Context) error {
	all, err := r.restored.Groups(ctx)
	if err != nil {
		return err
	}
	queues, err := r.restored.Queues(ctx)
	if err != nil {
		return err
	}
	for _, info := range all {
		if slices.Contains(queues, info.Group) {
			continue
		}
		offsets, err := r.restored.GroupOffsets(ctx, info.Group)
		if err != nil {
			return err
		}
		g := &group{name: info.Group, old: offsets, translated: map[leat.TopicPartition]leat.OffsetAndMetadata{}}
		for tp, o := range offsets {
			if tp.Topic == r.topic {
				g.translated[tp] = leat.OffsetAndMetadata{LeaderEpoch: -1, Metadata: o.Metadata}
			}
		}
		if len(g.translated) == 0 {
			continue
		}
		now, err := r.live.DescribeGroup(ctx, g.name)
		if err != nil && !errors.Is(err, leat.ErrUnknownGroup) {
			return err
		}
		if len(now.Members) > 0 {
			return fmt.Errorf("group %s has members; stop them first", g.name)
		}
		r.groups = append(r.groups, g)
	}
	return nil
}

// readQueues finds the queues of the restored topic, and their waiting jobs.
func (r *recovery) readQueues(ctx context.Context, topic *leat.Topic) error {
	partitions, err := topic.PartitionInfos(ctx)
	if err != nil {
		return err
	}
	all, err := r.restored.Queues(ctx)
	if err != nil {
		return err
	}
	liveQueues, err := r.live.Queues(ctx)
	if err != nil {
		return err
	}
	r.uncopied = map[leat.JobID][]string{}
	for _, queue := range all {
		info, err := r.restored.DescribeQueue(ctx, queue)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(info.Partitions, func(p leat.QueuePartitionInfo) bool { return p.Topic == r.topic }) {
			continue
		}
		if slices.Contains(liveQueues, queue) {
			r.queues = append(r.queues, queue)
		}
		if err := r.readJobs(ctx, queue, partitions); err != nil {
			return err
		}
	}
	slices.SortStableFunc(r.expiredJobs, func(a, b leat.Record) int { return cmp.Compare(a.Offset, b.Offset) })
	return nil
}

func (r *recovery) readJobs(ctx context.Context, queue string, partitions []leat.PartitionInfo) error {
	only := leat.Header{Key: onlyGroupHeader, Value: []byte(r.topic + "/" + queue)}
	query := leat.JobQuery{Limit: 1000}
	for {
		jobs, next, err := r.restored.Jobs(ctx, queue, query)
		if err != nil {
			return err
		}
		for _, j := range jobs {
			switch {
			case j.Topic != r.topic || j.State == leat.JobDead:
			case j.Offset < partitions[j.Partition].LogStart, j.Offset >= partitions[j.Partition].HighWatermark: // a redrive can choose such an offset
				r.expiredJobs = append(r.expiredJobs, leat.Record{Partition: j.Partition, Offset: j.Offset, Timestamp: j.Timestamp,
					Key: j.Key, Value: j.Value, Headers: append(slices.Clone(j.Headers), only)})
			case r.config.CleanupPolicy != leat.Delete:
				r.uncopied[j.JobID] = append(r.uncopied[j.JobID], queue)
			}
		}
		if next == "" {
			return nil
		}
		query.Page = next
	}
}

// fill creates the topic, and copies everything into it.
func (r *recovery) fill(ctx context.Context) error {
	for _, queue := range r.queues {
		if err := r.live.AlterQueue(ctx, queue, func(c *leat.QueueConfig) { c.Paused = true }); err != nil {
			return err
		}
	}
	cfg := r.config
	cfg.ReplicationFactor = 0 // a restored directory is standalone, so it always reports 1
	if err := createAcceptingAll(ctx, r.live, r.topic, cfg); err != nil {
		return err
	}
	// A queue that starts at the latest offset would skip all copied jobs.
	// So attach the queues while the topic is empty.
	for _, queue := range r.queues {
		w, err := r.live.NewWorker(ctx, queue, []string{r.topic})
		if err != nil {
			return err
		}
		if err := w.Close(); err != nil {
			return err
		}
	}

	// The expired jobs are older than all records, so copying them first keeps the order of each key.
	if _, err := write(ctx, r.live, r.topic, leat.ManualPartitioner, each(r.expiredJobs), r.copied); err != nil {
		return err
	}
	n, err := write(ctx, r.live, r.topic, leat.ManualPartitioner, read(ctx, r.restored, r.topic), r.copied)
	if err != nil {
		return err
	}
	fmt.Fprintf(r.out, "copied %d records, and %d waiting jobs whose records had expired\n", n, len(r.expiredJobs))
	for _, g := range r.groups {
		if err := r.live.SetGroupOffsets(ctx, g.name, g.translated); err != nil {
			return err
		}
		fmt.Fprintf(r.out, "set the offsets of group %s\n", g.name)
	}
	if err := r.appendHeld(ctx); err != nil {
		return err
	}
	return r.live.AlterTopic(ctx, r.topic, func(c *leat.TopicConfig) {
		c.MaxMessageBytes, c.TimestampType = r.config.MaxMessageBytes, r.config.TimestampType
		c.MessageTimestampBeforeMax, c.MessageTimestampAfterMax = r.config.MessageTimestampBeforeMax, r.config.MessageTimestampAfterMax
	})
}

// copied notes the new offset of a record. Offsets change, because the old ones have gaps and need not start at 0.
func (r *recovery) copied(old leat.Record, now leat.Offset) {
	delete(r.uncopied, leat.JobID{Topic: r.topic, Partition: old.Partition, Offset: old.Offset})
	tp := leat.TopicPartition{Topic: r.topic, Partition: old.Partition}
	for _, g := range r.groups {
		if next, ok := g.translated[tp]; ok && old.Offset < g.old[tp].Offset {
			next.Offset = now + 1
			g.translated[tp] = next
		}
	}
}

// report prints what the user has to do next.
func (r *recovery) report() {
	var omitted []string
	for id, queues := range r.uncopied {
		for _, queue := range queues {
			// A copy of the job would overwrite the newer value of its key.
			omitted = append(omitted, fmt.Sprintf("omitted job %v of queue %s, because its record was compacted\n", id, queue))
		}
	}
	slices.Sort(omitted)
	for _, line := range omitted {
		fmt.Fprint(r.out, line)
	}
	for _, queue := range r.queues {
		fmt.Fprintf(r.out, "queue %s is paused: cancel the jobs that must not run again, and then resume it\n", queue)
	}
	limited := r.config.Retention != leat.Forever || r.config.RetentionBytes != leat.Unlimited
	if limited && r.config.CleanupPolicy != leat.Compact {
		p := r.config.Properties()
		fmt.Fprintf(r.out, "once the clients have caught up, set retention.ms=%s and retention.bytes=%s\n", p["retention.ms"], p["retention.bytes"])
	}
}

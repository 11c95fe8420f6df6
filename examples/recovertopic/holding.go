package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/leatlog/leat"
)

// The copy needs an empty topic. Two holding topics in the live Log keep the records that belong behind the recovered ones.
// They outlast a failed run, and the next run uses them.

// ticksTopic receives the ticks of the topic's schedules during the copy. Deleting the schedules would drop their missed ticks.
func (r *recovery) ticksTopic() string { return r.topic + ".recovery-ticks" }

// newerPrefix and the id of a topic that a client has created again form the name of the topic that keeps its records.
func (r *recovery) newerPrefix() string { return r.topic + ".recovery-newer-" }

// holdingTopics returns the holding topics that exist, in the order in which their records are appended.
func (r *recovery) holdingTopics(ctx context.Context) (held []leat.TopicInfo, err error) {
	all, err := r.live.Topics(ctx) // sorted by name
	for _, t := range all {
		if strings.HasPrefix(t.Name, r.newerPrefix()) || t.Name == r.ticksTopic() {
			held = append(held, t)
		}
	}
	return held, err
}

// existingTopic returns the live topic of the same name, or nil. It fails unless that topic may be moved aside.
func (r *recovery) existingTopic(ctx context.Context) (*leat.Topic, error) {
	topic, err := r.live.Topic(ctx, r.topic)
	if errors.Is(err, leat.ErrUnknownTopic) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if !r.keepNewer {
		return nil, fmt.Errorf("topic %s exists; if a client has created it again, pass -keep-newer; "+
			"if it is the incomplete copy of an earlier run, delete it", r.topic)
	}
	held, err := r.holdingTopics(ctx)
	for _, t := range held {
		if t.Name != r.ticksTopic() && t.Name != r.newerPrefix()+topic.ID().String() {
			return nil, fmt.Errorf("an earlier run has left topic %s; if %s is that run's incomplete copy, delete %[2]s", t.Name, r.topic)
		}
	}
	return topic, err
}

// moveAside copies the records of the existing topic to a holding topic, and deletes the existing topic.
func (r *recovery) moveAside(ctx context.Context, topic *leat.Topic) error {
	newer := r.newerPrefix() + topic.ID().String()
	if err := r.live.DeleteTopic(ctx, newer); err != nil && !errors.Is(err, leat.ErrUnknownTopic) { // left by a failed attempt
		return err
	}
	cfg := leat.TopicConfig{Partitions: topic.NumPartitions(), CleanupPolicy: leat.Delete}
	if err := createAcceptingAll(ctx, r.live, newer, cfg); err != nil {
		return err
	}
	// For a consumer, the latest offset is that of the first open transaction.
	ends, err := r.live.NewConsumer(leat.Assign(r.topic), leat.StartAt(leat.Latest))
	if err != nil {
		return err
	}
	defer ends.Close()
	if _, err := write(ctx, r.live, newer, leat.ManualPartitioner, read(ctx, r.live, r.topic), nil); err != nil {
		return err
	}
	partitions, err := topic.PartitionInfos(ctx)
	if err != nil {
		return err
	}
	for _, p := range partitions {
		end, err := ends.Position(p.TopicPartition)
		if err != nil {
			return err
		}
		if end < p.HighWatermark {
			return fmt.Errorf("%v has a running producer or an open transaction; stop the producers, "+
				"let their transaction.timeout.ms pass, and run this program again", p.TopicPartition)
		}
	}
	return r.live.DeleteTopic(ctx, r.topic)
}

// divertSchedules sends the ticks of the topic's schedules to ticksTopic.
func (r *recovery) divertSchedules(ctx context.Context) error {
	schedules, err := r.schedules(ctx, r.topic)
	if err != nil || len(schedules) == 0 {
		return err
	}
	cfg := leat.TopicConfig{Partitions: 1, CleanupPolicy: leat.Delete}
	if err := createAcceptingAll(ctx, r.live, r.ticksTopic(), cfg); err != nil && !errors.Is(err, leat.ErrTopicExists) {
		return err
	}
	return r.setTopic(ctx, schedules, r.ticksTopic())
}

// appendHeld copies the records of the holding topics to the recovered topic.
func (r *recovery) appendHeld(ctx context.Context) error {
	held, err := r.holdingTopics(ctx)
	if err != nil {
		return err
	}
	for _, t := range held {
		partitioner, what := leat.KeyPartitioner, "newer records"
		if t.Name == r.ticksTopic() {
			what = "ticks of schedules"
			// The topic now rejects further ticks, which then wait until their schedules are set back.
			if err := r.live.AlterTopic(ctx, t.Name, func(c *leat.TopicConfig) { c.MaxMessageBytes = 1 }); err != nil {
				return err
			}
		} else if t.Config.Partitions == r.config.Partitions {
			partitioner = leat.ManualPartitioner
		}
		n, err := write(ctx, r.live, r.topic, partitioner, read(ctx, r.live, t.Name), nil)
		if err != nil {
			return err
		}
		fmt.Fprintf(r.out, "appended %d %s\n", n, what)
	}
	return nil
}

// finish sets the schedules back, and deletes the holding topics.
func (r *recovery) finish(ctx context.Context) error {
	schedules, err := r.schedules(ctx, r.ticksTopic())
	if err != nil {
		return err
	}
	if err := r.setTopic(ctx, schedules, r.topic); err != nil {
		return err
	}
	held, err := r.holdingTopics(ctx)
	for _, t := range held {
		err = errors.Join(err, r.live.DeleteTopic(ctx, t.Name))
	}
	return err
}

// schedules returns the live schedules that produce to a topic.
func (r *recovery) schedules(ctx context.Context, topic string) (found []leat.Schedule, err error) {
	all, err := r.live.Schedules(ctx)
	for _, s := range all {
		if s.Topic == topic {
			found = append(found, s.Schedule)
		}
	}
	return found, err
}

func (r *recovery) setTopic(ctx context.Context, schedules []leat.Schedule, topic string) error {
	for _, s := range schedules {
		s.Topic = topic
		if err := r.live.SetSchedule(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

package seams

import (
	"context"
	"errors"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/mirror"
)

// copying returns a feature whose reader copies a source with that name and config into a table.
// A repeated record does no harm there, but a missed record or tombstone does.
func copying(name string, config leat.TopicConfig, read func(context.Context, copier) error) feature {
	source := topic{name: name, config: config, copiedTo: name + ".copy"}
	return feature{
		name:   name,
		group:  name,
		topics: []topic{source, {name: source.copiedTo, config: table, isDerived: true}},
		write: func(a *app) {
			if source.isCompacted() {
				a.changeRows(name)
			} else {
				a.appendRecords(name)
			}
		},
		read: func(ctx context.Context, m *machines, log *leat.Log) error {
			return read(ctx, copier{machines: m, log: log, source: name, target: source.copiedTo})
		},
	}
}

// copier is what a reader needs to keep a copy. Its group, queue or mirror has the name of the source.
type copier struct {
	*machines
	log            *leat.Log
	source, target string
}

// apply writes a record or a tombstone to the copy. more adds to the same transaction.
func (c copier) apply(ctx context.Context, key, value []byte, more ...func(*leat.Tx) error) error {
	return c.log.Update(ctx, func(tx *leat.Tx) error {
		err := tx.Produce(leat.Record{Topic: c.target, Key: key, Value: value})
		for _, write := range more {
			err = errors.Join(err, write(tx))
		}
		return err
	})
}

func copyWithGroup(ctx context.Context, c copier) (err error) {
	group, err := c.log.JoinGroup(ctx, c.source, []string{c.source})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, group.Close()) }()
	for {
		records, err := group.Poll(ctx, 100)
		if errors.Is(err, leat.ErrMemberLost) {
			continue // the next Poll rejoins
		}
		if err != nil {
			return err
		}
		for _, r := range records {
			if err := c.apply(ctx, r.Key, r.Value); err != nil {
				return err
			}
			group.Mark(r)
		}
	}
}

func copyWithQueue(ctx context.Context, c copier) error {
	err := c.log.AlterQueue(ctx, c.source, func(q *leat.QueueConfig) { q.OrderByKey = true })
	if err != nil {
		return err
	}
	return c.log.Work(ctx, c.source, []string{c.source}, func(ctx context.Context, job *leat.Job) error {
		return c.apply(ctx, job.Key, job.Value, func(tx *leat.Tx) error { return tx.Ack(job) })
	})
}

// copyWithMirror has both ends in one Log, so that they meet the same events.
func copyWithMirror(ctx context.Context, c copier) error {
	cfg := mirror.Config{Name: c.source, Topics: map[string]string{c.source: c.target}, Logger: c.logger}
	m, err := mirror.New(mirror.Local(c.log), mirror.Local(c.log), cfg)
	if err != nil {
		return err
	}
	return m.Run(ctx)
}

// copyWithKafkaGroup joins again whenever the group has dropped its member, as it does when days are skipped.
func copyWithKafkaGroup(ctx context.Context, c copier) error {
	for {
		err := copyAsKafkaMember(ctx, c)
		_, isSessionLost := errors.AsType[*kgo.ErrGroupSession](err)
		isCommitRefused := errors.Is(err, errCommit)
		if !isSessionLost && !isCommitRefused {
			return err
		}
	}
}

var errCommit = errors.New("committing offsets failed")

// copyAsKafkaMember differs from the client's defaults in two ways. It reports a gap, which Kafka clients skip by default.
// And it commits with a raw request, because the client's own commits stop the virtual clock.
func copyAsKafkaMember(ctx context.Context, c copier) error {
	client, err := c.kafkaClient(kgo.ConsumerGroup(c.source), kgo.ConsumeTopics(c.source), kgo.DisableAutoCommit(),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			if err := c.apply(ctx, r.Key, r.Value); err != nil {
				return err
			}
			if err := commit(ctx, client, c.source, r); err != nil {
				return errors.Join(errCommit, err)
			}
		}
	}
}

func commit(ctx context.Context, client *kgo.Client, group string, r *kgo.Record) error {
	request := kmsg.NewPtrOffsetCommitRequest()
	request.Group = group
	request.MemberID, request.Generation = client.GroupMetadata()
	next := kmsg.OffsetCommitRequestTopicPartition{Partition: r.Partition, Offset: r.Offset + 1, LeaderEpoch: r.LeaderEpoch}
	request.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: r.Topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{next}}}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
}

// copyWithConsumer stores its own offset in the source, which has one partition.
func copyWithConsumer(ctx context.Context, c copier) error {
	return c.withOwnPosition(ctx, leat.ErrOffsetOutOfRange, func(position string, apply applyAt) error {
		start := leat.Start(leat.Earliest)
		if position != "" {
			offset, err := strconv.Atoi(position)
			if err != nil {
				return err
			}
			start = leat.AtOffset(leat.Offset(offset))
		}
		consumer, err := c.log.NewConsumer(leat.Assign(c.source), leat.StartAt(start))
		if err != nil {
			return err
		}
		defer consumer.Close()
		for r, err := range consumer.Records(ctx) {
			if err != nil {
				return err
			}
			if err := apply(r, strconv.Itoa(int(r.Offset+1))); err != nil {
				return err
			}
		}
		return nil
	})
}

func copyWithChanges(ctx context.Context, c copier) error {
	source, err := c.log.Table(ctx, c.source)
	if err != nil {
		return err
	}
	return c.withOwnPosition(ctx, leat.ErrWatchBehind, func(position string, apply applyAt) error {
		var from leat.TablePosition
		if err := from.UnmarshalText([]byte(position)); err != nil {
			return err
		}
		for change, err := range source.Changes(ctx, leat.KeyRange{}, from) {
			if err != nil {
				return err
			}
			if change.Kind != leat.ChangePut && change.Kind != leat.ChangeDelete {
				continue
			}
			next, err := change.Position.MarshalText()
			if err != nil {
				return err
			}
			if err := apply(change.Record, string(next)); err != nil {
				return err
			}
		}
		return nil
	})
}

// applyAt writes a record to the copy, together with the reader's next position.
type applyAt func(r leat.Record, next string) error

// withOwnPosition runs a reader that leat does not know, and for which it therefore keeps no tombstones. If the reader
// fails with errBehind, the copy is emptied, and the reader starts again without a position.
func (c copier) withOwnPosition(ctx context.Context, errBehind error, read func(position string, apply applyAt) error) error {
	positions, err := leat.OpenTable(ctx, c.log, "positions", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
	if err != nil {
		return err
	}
	target, err := c.log.Table(ctx, c.target)
	if err != nil {
		return err
	}
	apply := func(r leat.Record, next string) error {
		return c.apply(ctx, r.Key, r.Value, func(tx *leat.Tx) error { return positions.PutTx(tx, c.source, next) })
	}
	emptyCopy := func(tx *leat.Tx) error {
		rows, err := collect(tx.Scan(target, leat.KeyRange{}))
		for _, row := range rows {
			err = errors.Join(err, tx.Delete(target, row.key))
		}
		return errors.Join(err, positions.DeleteTx(tx, c.source))
	}
	for {
		position, _, err := positions.Get(ctx, c.source)
		if err != nil {
			return err
		}
		err = read(position, apply)
		if !errors.Is(err, errBehind) {
			return err
		}
		c.t.Logf("%s builds its copy again: %v", c.source, err)
		if err := c.log.Update(ctx, emptyCopy); err != nil {
			return err
		}
	}
}

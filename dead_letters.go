package leat

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/share"
)

// The headers of a dead letter. All but the last are those of KIP-1191.
const (
	deadHeaderPrefix    = "__dlq.errors."
	deadTopicHeader     = deadHeaderPrefix + "topic"
	deadPartitionHeader = deadHeaderPrefix + "partition"
	deadOffsetHeader    = deadHeaderPrefix + "offset"
	deadGroupHeader     = deadHeaderPrefix + "group"
	deadCountHeader     = deadHeaderPrefix + "delivery.count"
	deadMessageHeader   = deadHeaderPrefix + "message"
	// deadCopyHeader marks a dead letter that includes its record, which may be entirely null.
	deadCopyHeader = "leat-dead-letter-copy"
)

// moveDead implements share.Options.MoveDead.
func (l *Log) moveDead(ctx context.Context, from *share.Replica, m queue.Member, dead []queue.Delivery) (err error) {
	defer func() {
		if errors.Is(err, ErrClosed) {
			<-ctx.Done() // not a failure to report: the Manager is about to close
		}
	}()
	t := l.catalog.topic(from.Topic)
	if t == nil {
		return ErrTopicDeleted
	}
	p, err := t.Partition(from.Partition)
	if err != nil {
		return err
	}
	cfg := l.queueConfig(from.Group)
	if name := cfg.DeadLetterTopic; name == defaultDeadLetterTopic(from.Group) && l.catalog.topic(name) == nil {
		_, err := l.CreateTopic(ctx, name, TopicConfig{Partitions: 1, CleanupPolicy: Delete})
		if err != nil && !errors.Is(err, ErrTopicExists) {
			return err
		}
	}
	move := func(dead []queue.Delivery, withCopy bool) error {
		return p.acceptWith(ctx, from.Group, m, dead, func(tx *Tx, r Record, d *queue.Delivery) error {
			if cfg.DeadLetterTopic == "" { // removed after the record died
				return nil
			}
			return tx.Produce(deadLetter(cfg.DeadLetterTopic, from.Group, r, d, withCopy))
		})
	}
	if err := move(dead, cfg.DeadLetterCopy); !isTooLarge(err) {
		return err
	}
	for one := range slices.Chunk(dead, 1) {
		if err = move(one, cfg.DeadLetterCopy); isTooLarge(err) {
			err = move(one, false)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func isTooLarge(err error) bool {
	var tx *TxTooLargeError
	return errors.Is(err, ErrRecordTooLarge) || errors.As(err, &tx)
}

func deadLetter(topic, group string, r Record, d *queue.Delivery, withCopy bool) Record {
	letter := Record{Topic: topic}
	if withCopy {
		letter.Key, letter.Value = r.Key, r.Value
		letter.Headers = append(ownHeaders(r.Headers), Header{Key: deadCopyHeader})
	}
	letter.Headers = append(letter.Headers,
		Header{Key: deadTopicHeader, Value: []byte(r.Topic)},
		Header{Key: deadPartitionHeader, Value: strconv.AppendInt(nil, int64(r.Partition), 10)},
		Header{Key: deadOffsetHeader, Value: strconv.AppendInt(nil, int64(r.Offset), 10)},
		Header{Key: deadGroupHeader, Value: []byte(group)},
		Header{Key: deadCountHeader, Value: strconv.AppendInt(nil, int64(d.Count), 10)},
		Header{Key: deadMessageHeader, Value: []byte(d.LastError)})
	return letter
}

// ownHeaders removes, in place, the headers that a dead letter or a redrive has added.
func ownHeaders(headers []Header) []Header {
	return slices.DeleteFunc(headers, func(h Header) bool {
		return strings.HasPrefix(h.Key, deadHeaderPrefix) || h.Key == deadCopyHeader || h.Key == queue.OnlyGroupHeader
	})
}

// acceptWith accepts a member's deliveries in one transaction, together with what fn adds for each.
func (p *Partition) acceptWith(ctx context.Context, group string, m queue.Member, deliveries []queue.Delivery,
	fn func(tx *Tx, r Record, d *queue.Delivery) error) error {
	return p.topic.log.Update(ctx, func(tx *Tx) error {
		acks := engine.Acks{In: p.at, Group: group, Member: m}
		for i := range deliveries {
			d := &deliveries[i]
			r, err := recordOf(p.name(), d)
			if err == nil {
				err = fn(tx, r, d)
			}
			if err != nil {
				return err
			}
			acks.List = append(acks.List, queue.Ack{First: d.Offset, Last: d.Offset, Lock: d.Lock, Type: queue.Accept})
		}
		tx.acks = append(tx.acks, acks)
		return nil
	})
}

// redriveSuffix names the share group that records which of a group's dead letters have been redriven.
// No valid group ID has a NUL byte.
const redriveSuffix = "\x00redrive"

func isRedriveGroup(group string) bool { return strings.HasSuffix(group, redriveSuffix) }

// The limits of one transaction of Redrive.
const (
	redriveRecordsMax = 256
	redriveBytesMax   = 256 << 10
)

// Redrive sends the dead letters of a group's queue back to their partitions, and returns their number.
// It covers the dead letters that are in the topic when it reaches their partition. Each is sent exactly
// once, even if calls are concurrent or interrupted; it stays in the dead letter topic until retention
// removes it.
//
// A redriven job is a new record with a new offset, and starts at attempt 1. It has the header
// leat-only-group, so other queues skip it. Consumers and consumer groups see it.
//
// Redrive permanently skips dead letters without a copy of their record, and those from a partition that
// the queue no longer reads. It returns [ErrUnknownGroup], [ErrNoQueues] or an error of [Log.Update], along with the
// number sent until then.
func (l *Log) Redrive(ctx context.Context, group string) (sent int, err error) {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return 0, err
	}
	defer l.end()
	partitions, err := l.queuePartitions(ctx, group)
	if err != nil {
		return 0, err
	}
	targets := make(map[TopicPartition]bool, len(partitions))
	for _, p := range partitions {
		targets[p.name()] = true
	}
	t := l.catalog.topic(l.queueConfig(group).DeadLetterTopic)
	if t == nil {
		return 0, nil
	}
	for _, p := range t.state.Load().partitions {
		r := redrive{p: p, group: group, targets: targets, member: queue.Member{ID: rand.Text()}}
		err := r.run(ctx)
		if sent += r.sent; err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// redrive is the work of Redrive in one partition of the dead letter topic.
type redrive struct {
	p     *Partition
	group string
	// targets are the queue's partitions. A producer of the dead letter topic must not reach others through it.
	targets map[TopicPartition]bool
	member  queue.Member
	sent    int
}

func (r *redrive) run(ctx context.Context) (err error) {
	p, l := r.p, r.p.topic.log
	end, err := p.end(ctx, true)
	if err != nil {
		return err
	}
	leader, err := l.queues.Share(p.at, r.group+redriveSuffix)
	if err == nil {
		err = leader.Alter(ctx, share.Change{Kind: share.Create})
	}
	if err != nil {
		return p.mapError(err)
	}
	defer func() {
		_, left := leader.Exchange(l.draining, share.Request{Request: queue.Request{Member: r.member}, Leave: queue.Return})
		err = cmp.Or(err, p.mapError(left))
	}()
	for {
		res, err := leader.Exchange(ctx, share.Request{Request: queue.Request{Member: r.member, MaxRecords: redriveRecordsMax, MaxBytes: redriveBytesMax, Suspect: true}})
		if err = cmp.Or(err, res.ReadErr); err != nil {
			return p.mapError(err)
		}
		// A job that fails again must not be redriven by the same call.
		letters := slices.DeleteFunc(res.Deliveries, func(d queue.Delivery) bool { return d.Offset >= end })
		if len(letters) == 0 && (len(res.Deliveries) > 0 || !res.More && !res.Suspects) {
			return nil
		}
		if err = r.send(ctx, letters); isTooLarge(err) {
			err = nil
			for one := range slices.Chunk(letters, 1) {
				err = cmp.Or(err, r.send(ctx, one))
			}
		}
		if err != nil && !errors.Is(err, ErrLockLost) { // a new leader delivers the letters again
			return err
		}
	}
}

func (r *redrive) send(ctx context.Context, letters []queue.Delivery) error {
	if len(letters) == 0 {
		return nil
	}
	var last *Tx
	err := r.p.acceptWith(ctx, r.group+redriveSuffix, r.member, letters, func(tx *Tx, letter Record, _ *queue.Delivery) error {
		last = tx
		job, ok := r.jobOf(letter)
		if !ok {
			return nil
		}
		return public(tx.do.AddTo(ctx, (*produce.Record)(&job), job.Partition))
	})
	if err == nil {
		r.sent += last.do.Len()
	}
	return err
}

// jobOf returns the record to produce for a dead letter, if there is one.
func (r *redrive) jobOf(letter Record) (job Record, ok bool) {
	headers := make(map[string]string, len(letter.Headers))
	for _, h := range letter.Headers {
		headers[h.Key] = string(h.Value)
	}
	_, hasCopy := headers[deadCopyHeader]
	number, err := strconv.ParseInt(headers[deadPartitionHeader], 10, 32)
	to := TopicPartition{headers[deadTopicHeader], int32(number)}
	if !hasCopy || headers[deadGroupHeader] != r.group || err != nil || !r.targets[to] {
		return Record{}, false
	}
	return Record{Topic: to.Topic, Partition: to.Partition, Key: letter.Key, Value: letter.Value,
		Headers: append(ownHeaders(letter.Headers), Header{Key: queue.OnlyGroupHeader, Value: []byte(r.group)})}, true
}

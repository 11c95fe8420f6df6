package leat

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/txbuf"
	"github.com/leatlog/leat/internal/wire"
)

// The headers of a dead letter (KIP-1191). Numbers are decimal. If the job has such headers itself, its dead
// letter has them with the prefix "__dlq.errors.original.", which [Log.Redrive] removes again.
const (
	// DeadLetterTopicHeader, DeadLetterPartitionHeader and DeadLetterOffsetHeader locate the job.
	DeadLetterTopicHeader     = "__dlq.errors.topic"
	DeadLetterPartitionHeader = "__dlq.errors.partition"
	DeadLetterOffsetHeader    = "__dlq.errors.offset"
	// DeadLetterGroupHeader names the queue, or the group of [Log.Process].
	DeadLetterGroupHeader = "__dlq.errors.group"
	// DeadLetterAttemptsHeader is the number of attempts.
	DeadLetterAttemptsHeader = "__dlq.errors.delivery.count"
	// DeadLetterErrorHeader is the job's last error, truncated to 256 bytes.
	DeadLetterErrorHeader = "__dlq.errors.message"
)

const (
	deadHeaderPrefix = "__dlq.errors."
	// originalHeaderPrefix escapes the headers that a job has from an earlier dead letter. Versions that do
	// not know it drop them at a redrive.
	originalHeaderPrefix = deadHeaderPrefix + "original."
)

// moveDead implements share.Options.MoveDead.
func (l *Log) moveDead(ctx context.Context, from *share.Replica, m queue.Member, dead []queue.Delivery) (err error) {
	defer func() {
		if errors.Is(err, ErrClosed) {
			<-ctx.Done() // not a failure to report: the Manager is about to close
		}
	}()
	t := l.topic(l.catalog.Topic(from.Topic))
	if t == nil {
		return ErrTopicDeleted
	}
	p, err := t.Partition(from.Partition)
	if err != nil {
		return err
	}
	cfg := l.queueConfig(from.Group)
	// The setting was removed after the records died, or the queue would read the letters and loop.
	if name := cfg.DeadLetterTopic; name == "" || name == from.Topic {
		err := p.acceptWith(ctx, from.Group, m, dead, func(*Tx, Record, *queue.Delivery) error { return nil })
		if err == nil {
			l.metrics.deadLettersDropped.Add(int64(len(dead)))
			l.cfg.Logger.Warn("dead letters dropped; the queue has no dead letter topic, or reads it", "group", from.Group,
				"topic", from.Topic, "partition", from.Partition, "offset", dead[0].Offset, "count", len(dead))
		}
		return err
	}
	if err := l.ensureDeadLetterTopic(ctx, from.Group, cfg.DeadLetterTopic); err != nil {
		return err
	}
	move := func(dead []queue.Delivery, withCopy bool) error {
		return p.acceptWith(ctx, from.Group, m, dead, func(tx *Tx, r Record, d *queue.Delivery) error {
			return tx.Produce(deadLetter(cfg.DeadLetterTopic, from.Group, r, d, withCopy))
		})
	}
	if err := move(dead, cfg.DeadLetterCopy); !isTooLarge(err) {
		return err
	}
	for one := range slices.Chunk(dead, 1) {
		if err = move(one, cfg.DeadLetterCopy); isTooLarge(err) {
			if err = move(one, false); err == nil {
				l.cfg.Logger.Warn(deadLetterTooLarge, "group", from.Group, "topic", from.Topic,
					"partition", from.Partition, "offset", one[0].Offset)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

const deadLetterTooLarge = "dead letter is too large; stored without its record"

// ensureDeadLetterTopic creates a group's dead letter topic if it is the default one and does not exist.
func (l *Log) ensureDeadLetterTopic(ctx context.Context, group, name string) error {
	if name != defaultDeadLetterTopic(group) || l.topic(l.catalog.Topic(name)) != nil {
		return nil
	}
	// A dead letter is larger than its record, whose topic may also have a higher limit than the default.
	_, err := l.CreateTopic(ctx, name, TopicConfig{Partitions: 1, CleanupPolicy: Delete, MaxMessageBytes: txbuf.BytesMax})
	if errors.Is(err, ErrTopicExists) {
		return nil
	}
	return err
}

// resumeDelay lets a new leader apply its log, and combines a burst of leader changes.
const resumeDelay = time.Second

// followQueueLeaders calls resumeQueues now and, in a cluster, after leader changes until the Log closes.
func (l *Log) followQueueLeaders() {
	for {
		changed := l.members.LeadersChanged()
		if l.resumeQueues(l.calls.Context()); changed == nil {
			return
		}
		select {
		case <-changed:
		case <-l.calls.Context().Done():
		}
		if base.Sleep(l.calls.Context(), base.SystemClock{}, resumeDelay) != nil {
			return
		}
	}
}

// resumeQueues loads the share partitions that this node leads and that have locks or dead letters. Without
// it, those would wait for the queue's next use.
func (l *Log) resumeQueues(ctx context.Context) {
	if !l.store.HasShares() {
		return
	}
	for _, t := range l.allTopics() {
		for _, p := range l.ledPartitions(t.partitions()) {
			groups, err := l.store.ShareGroups(p.entry.At.ID())
			for _, g := range groups {
				if g.Pending {
					_, failed := p.describeShare(ctx, g.Name)
					err = cmp.Or(err, failed)
				}
			}
			if ctx.Err() != nil || l.store.Failure() != nil {
				return
			}
			if err != nil && !isQueueGone(err) && !errors.Is(err, ErrClosed) {
				l.cfg.Logger.Warn("loading a queue failed", "topic", t.entry.Name, "partition", p.entry.Number, "err", err)
			}
		}
	}
}

func isTooLarge(err error) bool {
	var tx *TxTooLargeError
	return errors.Is(err, ErrRecordTooLarge) || errors.As(err, &tx)
}

func deadLetter(topic, group string, r Record, d *queue.Delivery, withCopy bool) Record {
	letter := Record{Topic: topic}
	if withCopy {
		letter.Key, letter.Value = r.Key, r.Value
		for _, h := range r.Headers {
			if isDeadLetterHeader(h.Key) {
				h.Key = originalHeaderPrefix + h.Key
			}
			letter.Headers = append(letter.Headers, h)
		}
		letter.Headers = append(letter.Headers, Header{Key: queue.DeadCopyHeader})
	}
	letter.Headers = append(letter.Headers,
		Header{Key: DeadLetterTopicHeader, Value: []byte(r.Topic)},
		Header{Key: DeadLetterPartitionHeader, Value: strconv.AppendInt(nil, int64(r.Partition), 10)},
		Header{Key: DeadLetterOffsetHeader, Value: strconv.AppendInt(nil, int64(r.Offset), 10)},
		Header{Key: DeadLetterGroupHeader, Value: []byte(group)},
		Header{Key: DeadLetterAttemptsHeader, Value: strconv.AppendInt(nil, int64(d.Count), 10)},
		Header{Key: DeadLetterErrorHeader, Value: []byte(d.LastError)})
	return letter
}

func isDeadLetterHeader(key string) bool {
	return strings.HasPrefix(key, deadHeaderPrefix) || key == queue.DeadCopyHeader
}

// ownHeaders returns the headers that a dead letter's job had.
func ownHeaders(letter []Header) (own []Header) {
	for _, h := range letter {
		if key, escaped := strings.CutPrefix(h.Key, originalHeaderPrefix); escaped || !isDeadLetterHeader(key) {
			own = append(own, Header{Key: key, Value: h.Value})
		}
	}
	return own
}

// acceptWith accepts a member's deliveries in one transaction, together with what fn adds for each.
func (p *Partition) acceptWith(ctx context.Context, group string, m queue.Member, deliveries []queue.Delivery,
	fn func(tx *Tx, r Record, d *queue.Delivery) error) error {
	return p.topic.log.Update(ctx, func(tx *Tx) error {
		acks := engine.Acks{In: p.entry.At, Group: group, Member: m}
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
		tx.inner.Accept(acks)
		return nil
	})
}

// redriveSuffix names the share group that records which of a group's dead letters have been redriven.
// No valid group ID has a NUL byte.
const redriveSuffix = "\x00redrive"

func isRedriveGroup(group string) bool { return strings.HasSuffix(group, redriveSuffix) }

// deadLetters returns the part of a queue's dead letter topic that has not been redriven. Its Topic is
// also set after an error.
func (l *Log) deadLetters(ctx context.Context, group string) (wire.DeadLetters, error) {
	dead := wire.DeadLetters{Topic: l.queueConfig(group).DeadLetterTopic}
	t := l.topic(l.catalog.Topic(dead.Topic))
	if t == nil {
		return dead, nil
	}
	for _, p := range t.partitions() {
		i, err := p.describeShare(ctx, group+redriveSuffix) // has no state before the first Redrive
		if err != nil && !isQueueGone(err) {
			return dead, err
		}
		if n := i.UnreadRecords + i.Available + i.Acquired + i.Delayed; n > 0 {
			dead.Count += n
			dead.Ranges = append(dead.Ranges, wire.OffsetRange{Partition: p.entry.Number, From: int64(i.Start), To: int64(i.End)})
		}
	}
	return dead, nil
}

// The limits of one transaction of Redrive.
const (
	redriveRecordsMax = 256
	redriveBytesMax   = 256 << 10
)

// redriveLeftMax is the number of dead letters that Redrive can leave in a partition, and still reach later ones.
const redriveLeftMax = 100_000

// Redrive sends the dead letters of a group's queue back to their partitions, and returns their number.
// It covers the dead letters that are in the topic when it reaches their partition. Each is sent exactly
// once, even if calls are concurrent or interrupted; it stays in the dead letter topic until retention
// removes it.
//
// A redriven job is a new record with a new offset, and starts at attempt 1. It has the header
// leat-only-group, which [Job] omits, so the topic's other queues skip it. Consumers and consumer groups see
// it, and in a compacted topic it replaces the newer records of its key.
//
// Redrive permanently skips dead letters without a copy of their record, and those from a table, whose row
// they would overwrite. Two kinds stay for a later call, while Redrive sends the others and returns an error:
// [ErrRecordTooLarge] for one that exceeds its topic's MaxMessageBytes, and [ErrUnknownPartition] for one from a
// partition that the queue does not read, as after the queue or the topic was recreated and before a worker
// has started. To discard them, delete their records from the dead letter topic.
//
// Redrive also returns [ErrUnknownGroup], [ErrNoQueues] or an error of [Log.Update], along with the number sent.
// After [ErrOutcomeUnknown], that number excludes one transaction, which may have committed. If it has not, calls
// skip its dead letters until it is aborted, which in a cluster can take its timeout of 10 seconds.
func (l *Log) Redrive(ctx context.Context, group string) (sent int, err error) {
	return l.redrive(ctx, group, func(string, []string) error { return nil })
}

// redrive is Redrive, if authorize allows it to read the dead letter topic and to write to the queue's topics.
func (l *Log) redrive(ctx context.Context, group string, authorize func(from string, to []string) error) (sent int, err error) {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return 0, err
	}
	defer l.end()
	partitions, err := l.sharedPartitions(ctx, group)
	if err = cmp.Or(err, l.checkQueue(group, partitions)); err != nil {
		return 0, err
	}
	targets := make(map[TopicPartition]bool, len(partitions))
	var topics []string
	for _, p := range partitions {
		targets[p.name()] = !p.topic.Config().Table
		topics = append(topics, p.topic.entry.Name)
	}
	t := l.topic(l.catalog.Topic(l.queueConfig(group).DeadLetterTopic))
	if t == nil {
		return 0, nil
	}
	if err := authorize(t.entry.Name, slices.Compact(topics)); err != nil {
		return 0, err
	}
	r := redrive{group: group, targets: targets, member: queue.Member{ID: rand.Text()}}
	for _, r.p = range t.partitions() {
		if err := r.run(ctx); err != nil {
			return r.sent, err
		}
	}
	return r.sent, r.left
}

// redrive is a call of Redrive.
type redrive struct {
	p     *Partition // the current one of the dead letter topic
	group string
	// targets are the queue's partitions. A producer of the dead letter topic must not reach others through it.
	targets map[TopicPartition]bool
	member  queue.Member
	sent    int
	// left is the error of a letter for a later call. The letter stays acquired until the end of its partition.
	left error
}

// leavesLetter reports whether err concerns one letter, which a later call may be able to send.
func leavesLetter(err error) bool { return isTooLarge(err) || errors.Is(err, ErrUnknownPartition) }

func (r *redrive) run(ctx context.Context) (err error) {
	p, l := r.p, r.p.topic.log
	end, err := p.end(ctx, true)
	if err != nil {
		return err
	}
	leader, err := l.queues.Share(p.entry.At, r.group+redriveSuffix)
	if err == nil {
		err = leader.Alter(ctx, share.Change{Kind: share.Create})
	}
	if err != nil {
		return p.mapError(err)
	}
	defer func() {
		_, left := leader.Exchange(l.calls.Draining(), share.Request{Request: queue.Request{Member: r.member}, Leave: queue.Return})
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
		if err = r.send(ctx, letters); leavesLetter(err) {
			err = nil
			for one := range slices.Chunk(letters, 1) {
				if failed := r.send(ctx, one); leavesLetter(failed) {
					r.left = failed
				} else if failed != nil && !errors.Is(failed, ErrLockLost) {
					return failed
				}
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
		if writable, read := r.targets[TopicPartition{job.Topic, job.Partition}]; !read {
			return fmt.Errorf("%w: queue %q does not read topic %q partition %d; start a worker, then redrive again",
				ErrUnknownPartition, r.group, job.Topic, job.Partition)
		} else if !writable {
			return nil
		}
		return tx.inner.ProduceTo((*produce.Record)(&job), job.Partition)
	})
	if err == nil {
		r.sent += last.inner.Len()
	} else if errors.Is(err, ErrOutcomeUnknown) {
		err = fmt.Errorf("up to %d more dead letters may have been sent: %w", len(letters), err)
	}
	return err
}

// jobOf returns the record to produce for a dead letter, if there is one.
func (r *redrive) jobOf(letter Record) (job Record, ok bool) {
	headers := make(map[string]string, len(letter.Headers))
	for _, h := range letter.Headers {
		headers[h.Key] = string(h.Value)
	}
	_, hasCopy := headers[queue.DeadCopyHeader]
	number, err := strconv.ParseInt(headers[DeadLetterPartitionHeader], 10, 32)
	if !hasCopy || headers[DeadLetterGroupHeader] != r.group || err != nil {
		return Record{}, false
	}
	return Record{Topic: headers[DeadLetterTopicHeader], Partition: int32(number), Key: letter.Key, Value: letter.Value,
		Headers: append(ownHeaders(letter.Headers), Header{Key: queue.OnlyGroupHeader, Value: []byte(headers[DeadLetterTopicHeader] + "/" + r.group)})}, true
}

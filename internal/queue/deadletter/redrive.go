package deadletter

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/offload"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/update"
)

// The limits of one transaction of Redrive.
const (
	redriveRecordsMax = 256
	redriveBytesMax   = 256 << 10
)

// Redrive sends a queue's dead letters back to their partitions, if authorize allows it to read the dead letter topic
// and to write to the queue's topics. It returns the number sent, also with an error. If the access.Actor of ctx
// exceeds its quota, Redrive stops with an *access.ThrottledError.
func (m *Mover) Redrive(ctx context.Context, group string, authorize func(from string, to []string) error) (sent int, err error) {
	if err := m.o.Admin.Reattach(ctx, group); err != nil {
		return 0, err
	}
	partitions, err := m.o.Admin.Partitions(ctx, group)
	if err != nil {
		return 0, err
	}
	var topics []string
	for _, p := range partitions {
		topics = append(topics, p.Topic.Name)
	}
	t := m.o.Topics.Catalog.Topic(queueadmin.ReadConfig(m.o.Configs, group).DeadLetterTopic)
	if t == nil {
		return 0, nil
	}
	if err := authorize(t.Name, slices.Compact(topics)); err != nil {
		return 0, err
	}
	r := redrive{m: m, group: group, targets: targetsOf(partitions), member: queue.Member{ID: rand.Text()}}
	for _, r.p = range t.Partitions() {
		if err := r.run(ctx); err != nil {
			return r.sent, err
		}
	}
	return r.sent, r.left
}

func targetsOf(partitions []*catalog.Partition) map[base.TopicPartition]bool {
	targets := make(map[base.TopicPartition]bool, len(partitions))
	for _, p := range partitions {
		targets[p.Name()] = !p.Topic.Config().Table
	}
	return targets
}

// Sent is the result of RedriveSome.
type Sent struct {
	// Jobs were sent back. Skipped letters can never be, and are finished.
	Jobs, Skipped int
	// Left is the error of a letter that stays acquired, and that a later call may be able to send.
	Left error
}

// RedriveSome is Redrive for the dead letters that a member has acquired in p. partitions are those of the queue. It
// returns update.ErrLockLost if the member has lost some of the letters.
func (m *Mover) RedriveSome(ctx context.Context, p *catalog.Partition, group string, member queue.Member, letters []queue.Delivery, partitions []*catalog.Partition) (Sent, error) {
	r := redrive{m: m, p: p, group: group, member: member, targets: targetsOf(partitions)}
	err := r.sendEach(ctx, letters)
	return Sent{r.sent, r.skipped, r.left}, err
}

// Throttled returns an *access.ThrottledError if the access.Actor of ctx has exceeded its quota.
func (m *Mover) Throttled(ctx context.Context) error {
	return m.o.Access.Throttled(m.steady(), access.ActorOf(ctx))
}

// RedriveOne sends back one dead letter that a member has acquired in p. home is the job's partition, or nil if the queue
// does not read it. If the letter can never be sent, RedriveOne changes nothing and returns false.
func (m *Mover) RedriveOne(ctx context.Context, p *catalog.Partition, group string, member queue.Member, letter *queue.Delivery, home *catalog.Partition) (sent bool, err error) {
	r := redrive{m: m, p: p, group: group, member: member}
	if home != nil {
		r.targets = map[base.TopicPartition]bool{home.Name(): true}
	}
	record, err := worker.RecordOf(p.Name(), letter)
	if _, ok := r.jobOf(record); err != nil || !ok || home != nil && home.Topic.Config().Table {
		return false, err
	}
	return true, r.send(ctx, []queue.Delivery{*letter})
}

// Leave returns the dead letters that a member has acquired in p and has not sent. If ctx ends, that continues
// in the background.
func (m *Mover) Leave(ctx context.Context, p *catalog.Partition, group string, member queue.Member) error {
	leader, err := m.o.Queues.Share(p.At, queueadmin.RedriveGroup(group))
	if err == nil {
		err = m.o.Calls.Offload.Do(ctx, member, func() error {
			_, err := leader.Exchange(m.o.Calls.Draining(), share.Request{Request: queue.Request{Member: member}, Leave: queue.Return})
			return err
		})
	}
	if offload.Abandoned(err) != nil {
		return nil
	}
	return p.MapError(err)
}

// redrive is a call of Redrive.
type redrive struct {
	m     *Mover
	p     *catalog.Partition // the current one of the dead letter topic
	group string
	// targets are the queue's partitions. A producer of the dead letter topic must not reach others through it.
	targets       map[base.TopicPartition]bool
	member        queue.Member
	sent, skipped int
	// left is the error of a letter for a later call. The letter stays acquired until the end of its partition.
	left error
}

// leavesLetter reports whether err concerns one letter, which a later call may be able to send.
func (m *Mover) leavesLetter(err error) bool {
	return produce.IsTooLarge(err) || errors.Is(err, engine.ErrUnknownPartition)
}

// downloadPoll is the pause while dead letters are downloaded from tiered storage.
const downloadPoll = 20 * time.Millisecond

func (r *redrive) run(ctx context.Context) (err error) {
	m, p := r.m, r.p
	end, err := p.End(ctx, true)
	if err != nil {
		return err
	}
	leader, err := m.o.Queues.Share(p.At, queueadmin.RedriveGroup(r.group))
	if err == nil {
		err = leader.Alter(ctx, share.Change{Kind: share.Create})
	}
	if err != nil {
		return p.MapError(err)
	}
	defer func() { err = cmp.Or(err, m.Leave(ctx, p, r.group, r.member)) }()
	for {
		res, err := offload.Get(ctx, m.o.Calls.Offload, r, func() (share.Result, error) {
			return leader.Exchange(ctx, share.Request{Request: queue.Request{Member: r.member, MaxRecords: redriveRecordsMax, MaxBytes: redriveBytesMax, Suspect: true}})
		})
		if err = cmp.Or(err, res.ReadErr); err != nil {
			return p.MapError(err)
		}
		if res.Downloading {
			if err := base.Sleep(ctx, base.SystemClock{}, downloadPoll); err != nil {
				return err
			}
			continue
		}
		// A job that fails again must not be redriven by the same call.
		letters := slices.DeleteFunc(res.Deliveries, func(d queue.Delivery) bool { return d.Offset >= end })
		if len(letters) == 0 && (len(res.Deliveries) > 0 || !res.More && !res.Suspects) {
			return nil
		}
		if err := r.sendEach(ctx, letters); err != nil && !errors.Is(err, update.ErrLockLost) { // a new leader delivers the letters again
			return err
		}
	}
}

// sendEach is send, but leaves the letters that would fail the others.
func (r *redrive) sendEach(ctx context.Context, letters []queue.Delivery) (lost error) {
	if err := r.send(ctx, letters); !r.m.leavesLetter(err) {
		return err
	}
	for one := range slices.Chunk(letters, 1) {
		switch err := r.send(ctx, one); {
		case r.m.leavesLetter(err):
			r.left = err
		case errors.Is(err, update.ErrLockLost):
			lost = err
		case err != nil:
			return err
		}
	}
	return lost
}

func (r *redrive) send(ctx context.Context, letters []queue.Delivery) error {
	if len(letters) == 0 {
		return nil
	}
	if err := r.m.Throttled(ctx); err != nil {
		return err
	}
	var last *update.Tx
	var bytes, own int // other queues may share the dead letter topic
	err := r.m.acceptWith(ctx, r.p, queueadmin.RedriveGroup(r.group), r.member, letters, func(tx *update.Tx, letter engine.Record, _ *queue.Delivery) error {
		if tx != last {
			last, bytes, own = tx, 0, 0
		}
		if slices.ContainsFunc(letter.Headers, r.namesGroup) {
			own++
		}
		job, ok := r.jobOf(letter)
		if !ok {
			return nil
		}
		if writable, read := r.targets[base.TopicPartition{Topic: job.Topic, Partition: job.Partition}]; !read {
			return fmt.Errorf("%w: queue %q does not read topic %q partition %d; create it if it is missing, start a worker, then redrive again",
				engine.ErrUnknownPartition, r.group, job.Topic, job.Partition)
		} else if !writable {
			return nil
		}
		bytes += recordbatch.RecordSizeMax(job.Key, job.Value, job.Headers)
		return tx.ProduceTo(&job, job.Partition)
	})
	if err == nil {
		r.sent, r.skipped = r.sent+last.Len(), r.skipped+len(letters)-last.Len()
		r.m.o.Access.Charge(r.m.steady(), access.ActorOf(ctx), bytes)
		if own > last.Len() {
			r.m.o.Logger.Warn("redrive skipped dead letters that are from a table or have no copy of their record", "group", r.group,
				"topic", r.p.Topic.Name, "partition", r.p.Number, "offset", letters[0].Offset, "count", own-last.Len())
		}
	} else if errors.Is(err, engine.ErrOutcomeUnknown) {
		err = fmt.Errorf("up to %d more dead letters may have been sent: %w", len(letters), err)
	}
	return err
}

func (r *redrive) namesGroup(h recordbatch.RecordHeader) bool {
	return h.Key == GroupHeader && string(h.Value) == r.group
}

// jobOf returns the record to produce for a dead letter, if there is one.
func (r *redrive) jobOf(letter engine.Record) (job engine.Record, ok bool) {
	headers := make(map[string]string, len(letter.Headers))
	for _, h := range letter.Headers {
		headers[h.Key] = string(h.Value)
	}
	_, hasCopy := headers[queue.DeadCopyHeader]
	number, err := strconv.ParseInt(headers[PartitionHeader], 10, 32)
	if !hasCopy || headers[GroupHeader] != r.group || err != nil {
		return engine.Record{}, false
	}
	return engine.Record{Topic: headers[TopicHeader], Partition: int32(number), Key: letter.Key, Value: letter.Value,
		Headers: append(jobHeaders(letter.Headers), recordbatch.RecordHeader{Key: queue.OnlyGroupHeader, Value: []byte(headers[TopicHeader] + "/" + r.group)})}, true
}

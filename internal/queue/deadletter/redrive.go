package deadletter

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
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
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// The limits of one transaction of Redrive.
const (
	redriveRecordsMax = 256
	redriveBytesMax   = 256 << 10
)

// Redrive sends a queue's dead letters back to their partitions, if authorize allows it to read the dead letter topic
// and to write to the queue's topics. It returns the number sent, also with an error. If the access.Actor of ctx
// exceeds its quota, Redrive stops with an *access.ThrottledError.
//
// A letter is finished only together with sending its job. Any other letter stays, and Redrive returns its error at the end.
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
	r := m.newRedrive(group, queue.Member{ID: rand.Text()}, partitions)
	for _, r.p = range t.Partitions() {
		if err := r.run(ctx); err != nil {
			return r.Jobs, err
		}
	}
	if r.leftInAll > 1 {
		return r.Jobs, fmt.Errorf("%d dead letters stay; for example, %w", r.leftInAll, r.Left)
	}
	return r.Jobs, r.Left
}

// Sent is the result of RedriveSome.
type Sent struct {
	Jobs int
	// Left is the error of a letter that was not sent, and stays acquired.
	Left error
}

// Batch is the dead letters that a member has acquired in one partition of a dead letter topic.
type Batch struct {
	In      *catalog.Partition
	Group   string
	Member  queue.Member
	Letters []queue.Delivery
	// Homes are the partitions to which the jobs may be sent.
	Homes []*catalog.Partition
	// Overwrite also sends the jobs whose key has another value by now.
	Overwrite bool
}

// RedriveSome is Redrive for one batch. It returns update.ErrLockLost if the member has lost some of the letters.
func (m *Mover) RedriveSome(ctx context.Context, b Batch) (Sent, error) {
	r := m.newRedrive(b.Group, b.Member, b.Homes)
	r.p, r.overwrite = b.In, b.Overwrite
	err := r.send(ctx, b.Letters)
	return r.Sent, err
}

// Throttled returns an *access.ThrottledError if the access.Actor of ctx has exceeded its quota.
func (m *Mover) Throttled(ctx context.Context) error {
	return m.o.Access.Throttled(m.steady(), access.ActorOf(ctx))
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

// redrive is a call of Redrive or RedriveSome.
type redrive struct {
	Sent
	m      *Mover
	p      *catalog.Partition // the current one of the dead letter topic
	group  string
	member queue.Member
	// homes are the queue's partitions. A producer of the dead letter topic must not reach others through it.
	homes     map[base.TopicPartition]*catalog.Partition
	overwrite bool
	// left has the offsets of the letters in p that were not sent. The redrive group's MaxLocks bounds them.
	left      map[base.Offset]bool
	leftInAll int // in all partitions

	// held are the letters that send is working on, whose locks were last renewed at the time renewed.
	held    []queue.Delivery
	renewed time.Time
}

func (m *Mover) newRedrive(group string, member queue.Member, homes []*catalog.Partition) *redrive {
	r := &redrive{m: m, group: group, member: member, left: make(map[base.Offset]bool)}
	r.homes = make(map[base.TopicPartition]*catalog.Partition, len(homes))
	for _, p := range homes {
		r.homes[p.Name()] = p
	}
	return r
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
	clear(r.left)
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
		// A letter that was left returns when its lock expires. Examining it again could keep the call from ever ending.
		letters = slices.DeleteFunc(letters, func(d queue.Delivery) bool { return r.left[d.Offset] })
		if err := r.send(ctx, letters); err != nil && !errors.Is(err, update.ErrLockLost) { // a new leader delivers the letters again
			return err
		}
	}
}

// A job is what an acquired dead letter sends back.
type job struct {
	letter queue.Delivery
	id     queueapi.JobID
	// home is nil for a letter of another queue that shares the dead letter topic. This queue only passes it.
	home   *catalog.Partition
	record engine.Record
}

// send sends the jobs of the letters, except those that it leaves.
func (r *redrive) send(ctx context.Context, letters []queue.Delivery) error {
	if len(letters) == 0 {
		return nil
	}
	if err := r.m.Throttled(ctx); err != nil {
		return err
	}
	r.held, r.renewed = letters, r.m.steady()
	// The jobs of each compacted partition get a commit of their own, so that a busy partition delays no other.
	var direct []*job
	var compacted []*history
	for i := range letters {
		j, err := r.jobOf(ctx, &letters[i])
		switch {
		case isLeft(err):
			r.leave(j, err)
		case err != nil:
			return err
		case r.overwrite || j.home == nil || !needsHistory(j.home):
			direct = append(direct, j)
		default:
			compacted = addToHistory(compacted, j)
		}
	}
	err := r.bisect(direct, func(jobs []*job) error { return r.commit(ctx, jobs, nil) })
	for _, h := range compacted {
		if err == nil {
			err = r.bisect(h.jobs, func(jobs []*job) error { return r.sendCurrent(ctx, h, jobs) })
		}
	}
	return err
}

// isLeft reports whether err concerns one letter, which stays for a later call.
func isLeft(err error) bool {
	return produce.IsTooLarge(err) || errors.Is(err, engine.ErrUnknownPartition) || errors.Is(err, queue.ErrJobState)
}

func (r *redrive) leave(j *job, err error) {
	r.left[j.letter.Offset] = true
	r.Left = fmt.Errorf("the dead letter of %s was not redriven: %w", j.id, err)
	r.leftInAll++
}

// jobOf returns the job of a letter, also with an error.
func (r *redrive) jobOf(ctx context.Context, d *queue.Delivery) (*job, error) {
	j := &job{letter: *d}
	letter, err := worker.RecordOf(r.p.Name(), d)
	if err != nil || string(header(letter, GroupHeader)) != r.group {
		return j, err
	}
	described := Describe(letter)
	j.id = described.JobID
	j.home = r.homes[base.TopicPartition{Topic: j.id.Topic, Partition: j.id.Partition}]
	if j.home == nil {
		return j, fmt.Errorf("%w: queue %q does not read topic %q partition %d; create it if it is missing, start a worker, then redrive again",
			engine.ErrUnknownPartition, r.group, j.id.Topic, j.id.Partition)
	}
	j.record = engine.Record{Topic: j.id.Topic, Partition: j.id.Partition, Key: letter.Key, Value: letter.Value, Headers: described.Headers}
	if !slices.ContainsFunc(letter.Headers, isCopyHeader) {
		err = r.readOriginal(ctx, j, string(header(letter, topicIDHeader)))
	}
	return j, err
}

// bisect passes the jobs to send. If one of them fails the others, bisect finds it by sending halves, and leaves it.
func (r *redrive) bisect(jobs []*job, send func([]*job) error) error {
	err := send(jobs)
	switch {
	case !isLeft(err):
		return err
	case len(jobs) == 1:
		r.leave(jobs[0], err)
		return nil
	}
	half := len(jobs) / 2
	if err := r.bisect(jobs[:half], send); err != nil {
		return err
	}
	return r.bisect(jobs[half:], send)
}

// commit produces the jobs and finishes their letters in one transaction, unless check fails. check may be nil.
func (r *redrive) commit(ctx context.Context, jobs []*job, check func(*update.Tx) error) error {
	if len(jobs) == 0 {
		return nil
	}
	var sent, bytes int
	err := r.m.update(ctx, func(tx *update.Tx) error {
		if check != nil {
			if err := check(tx); err != nil {
				return err
			}
		}
		sent, bytes = 0, 0
		acks := engine.Acks{In: r.p.At, Group: queueadmin.RedriveGroup(r.group), Member: r.member}
		for _, j := range jobs {
			acks.List = append(acks.List, ackOf(&j.letter, queue.Accept))
			if j.home == nil {
				continue
			}
			if err := r.checkRow(ctx, tx, j); err != nil {
				return err
			}
			record := j.record
			only := recordbatch.RecordHeader{Key: queue.OnlyGroupHeader, Value: []byte(record.Topic + "/" + r.group)}
			record.Headers = append(slices.Clip(record.Headers), only)
			if err := tx.ProduceTo(&record, record.Partition); err != nil {
				return err
			}
			sent++
			bytes += recordbatch.RecordSizeMax(record.Key, record.Value, record.Headers)
		}
		tx.Accept(acks)
		return nil
	})
	if errors.Is(err, engine.ErrOutcomeUnknown) {
		return fmt.Errorf("up to %d more dead letters may have been sent: %w", len(jobs), err)
	}
	if err == nil {
		r.Jobs += sent
		r.m.o.Access.Charge(r.m.steady(), access.ActorOf(ctx), bytes)
	}
	return err
}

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
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// The limits of one transaction of Redrive.
const (
	redriveRecordsMax = 1024
	redriveBytesMax   = 256 << 10
)

// Redrive returns the jobs of a queue's dead letters to the queue, if authorize allows it to read the dead letter topic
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
}

// RedriveSome is Redrive for one batch. It returns update.ErrLockLost if the member has lost some of the letters.
func (m *Mover) RedriveSome(ctx context.Context, b Batch) (Sent, error) {
	r := m.newRedrive(b.Group, b.Member, b.Homes)
	r.p = b.In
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
	return m.leave(ctx, p, queueadmin.RedriveGroup(group), member)
}

// leave ends a member's locks in one share partition.
func (m *Mover) leave(ctx context.Context, p *catalog.Partition, group string, member queue.Member) error {
	leader, err := m.o.Queues.Share(p.At, group)
	if err == nil {
		err = m.o.Calls.Offload.Do(ctx, member, func() error {
			_, err := leader.Exchange(m.o.Calls.Draining(), sharetype.Request{Request: queue.Request{Member: member}, Leave: queue.Return})
			return err
		})
	}
	if detach.Abandoned(err) != nil {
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
	homes map[base.TopicPartition]*catalog.Partition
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

const (
	// pollInterval is the pause while dead letters are downloaded from tiered storage, or a job is part of a transaction.
	pollInterval = 20 * time.Millisecond
	// stagePatience limits the wait for that transaction. It exceeds the timeout of one whose node has died.
	stagePatience = 15 * time.Second
)

func (r *redrive) run(ctx context.Context) (err error) {
	m, p := r.m, r.p
	end, err := p.End(ctx, true)
	if err != nil {
		return err
	}
	leader, err := m.o.Queues.Share(p.At, queueadmin.RedriveGroup(r.group))
	if err == nil {
		err = leader.Alter(ctx, sharetype.Change{Kind: sharetype.Create})
	}
	if err != nil {
		return p.MapError(err)
	}
	defer func() { err = cmp.Or(err, m.Leave(ctx, p, r.group, r.member)) }()
	clear(r.left)
	for {
		res, err := detach.Get(ctx, m.o.Calls.Offload, r, func() (sharetype.Result, error) {
			return leader.Exchange(ctx, sharetype.Request{Request: queue.Request{Member: r.member, MaxRecords: redriveRecordsMax, MaxBytes: redriveBytesMax, Suspect: true}})
		})
		if err = cmp.Or(err, res.ReadErr); err != nil {
			return p.MapError(err)
		}
		if res.Downloading {
			if err := base.Sleep(ctx, base.SystemClock{}, pollInterval); err != nil {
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
		err = r.send(ctx, letters)
		if errors.Is(err, update.ErrLockLost) { // a partition has a new leader, so the letters must be delivered again
			err = m.Leave(ctx, p, r.group, r.member)
		}
		if err != nil {
			return err
		}
	}
}

// A job is what an acquired dead letter sends back.
type job struct {
	letter queue.Delivery
	id     queueapi.JobID
	// home is nil for a letter that this queue only passes: that of a deleted event, or of another queue that shares the dead letter topic.
	home   *catalog.Partition
	record queue.Record
}

func (j *job) setRecord(key, value []byte, headers []recordbatch.RecordHeader) {
	j.record = queue.Record{Record: recordbatch.Record{Offset: j.id.Offset, Key: key, Value: value}}
	j.record.SetHeaders(headers)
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
	var jobs []*job
	size := 0
	for i := range letters {
		j, err := r.jobOf(ctx, &letters[i])
		switch {
		case errors.Is(err, engine.ErrUnknownPartition), errors.Is(err, queue.ErrJobState):
			r.leave(j, err)
		case err != nil:
			return err
		case j.record.Size() > txbuf.BytesMax:
			r.leave(j, errTooLarge)
		default:
			jobs, size = append(jobs, j), size+j.record.Size()
		}
		if size >= redriveBytesMax || i == len(letters)-1 { // a letter without a copy is smaller than its job
			if err := r.commit(ctx, jobs, size); err != nil {
				return err
			}
			jobs, size, r.held = nil, 0, letters[i+1:]
		}
	}
	return nil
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
	if !slices.ContainsFunc(letter.Headers, isCopyHeader) {
		return j, r.readOriginal(ctx, j, letter)
	}
	j.setRecord(letter.Key, letter.Value, described.Headers)
	return j, nil
}

// commit stages the jobs in their queue. One transaction then releases them and finishes their letters.
func (r *redrive) commit(ctx context.Context, jobs []*job, size int) error {
	if len(jobs) == 0 {
		return nil
	}
	letters := engine.Acks{In: r.p.At, Group: queueadmin.RedriveGroup(r.group), Member: r.member}
	var homes []*catalog.Partition
	records, sent := make(map[*catalog.Partition][]queue.Record), 0
	for _, j := range jobs {
		letters.List = append(letters.List, ackOf(&j.letter, queue.Accept))
		if j.home == nil {
			continue
		}
		if records[j.home] == nil {
			homes = append(homes, j.home)
		}
		j.record.Timestamp = r.m.o.Updates.Clock.Now().UnixMilli()
		records[j.home] = append(records[j.home], j.record)
		sent++
	}
	// Leaving makes the jobs due before the call returns, or drops them after a failure.
	defer queueadmin.InParallel(len(homes), func(i int) {
		_ = r.m.leave(ctx, homes[i], r.group, r.member) // or the queue does so by itself
	})
	staged, errs := make([][]queue.Ack, len(homes)), make([]error, len(homes))
	queueadmin.InParallel(len(homes), func(i int) { staged[i], errs[i] = r.stage(ctx, homes[i], records[homes[i]]) })
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	err := r.m.update(ctx, func(tx *update.Tx) error {
		tx.Accept(letters)
		for i, p := range homes {
			tx.Accept(engine.Acks{In: p.At, Group: r.group, Member: r.member, List: staged[i]})
		}
		return nil
	})
	if errors.Is(err, engine.ErrOutcomeUnknown) {
		return fmt.Errorf("up to %d more dead letters may have been sent: %w", len(jobs), err)
	}
	if err == nil {
		r.Jobs += sent
		r.m.o.Access.Charge(r.m.steady(), access.ActorOf(ctx), size+sent*recordbatch.RecordSizeMax(nil, nil, nil))
	}
	return err
}

// stage stores records in the queue's state in p, and returns the acknowledgements that release them.
func (r *redrive) stage(ctx context.Context, p *catalog.Partition, records []queue.Record) ([]queue.Ack, error) {
	leader, err := r.m.o.Queues.Share(p.At, r.group)
	for waited := time.Duration(0); err == nil; waited += pollInterval {
		var o queue.Outcome
		o, err = leader.Act(ctx, queue.Action{Kind: queue.Stage, Offset: base.NoOffset, Member: r.member, Records: records, Patient: waited < stagePatience})
		switch {
		case err != nil:
		case o.Applied:
			return o.Acks, nil
		case o.Again:
			err = base.Sleep(ctx, base.SystemClock{}, pollInterval)
		default:
			return nil, fmt.Errorf("leat: %w: the leader of topic %q partition %d runs a version that redrives differently; upgrade all nodes",
				errors.ErrUnsupported, p.Topic.Name, p.Number)
		}
	}
	return nil, queueadmin.ShareError(p, r.group, err)
}

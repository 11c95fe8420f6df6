package deadletter

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
)

// Options configures a Mover. All fields are required.
type Options struct {
	Topics  *catalog.Admin
	Admin   *queueadmin.Admin
	Queues  engine.Queues
	Configs engine.Configs
	Updates *update.Runner
	Access  *access.Book
	Calls   *calls.Gate
	Logger  *slog.Logger
	// Consumers is for reading the records that dead letters refer to.
	Consumers consume.Env
	// IsDeletedEvent reports whether the event with a record key has been deleted. The topic of p has event streams.
	IsDeletedEvent func(ctx context.Context, p *catalog.Partition, key []byte) (bool, error)
}

// Mover moves jobs to dead letter topics and back. It is safe for concurrent use, and needs no closing.
type Mover struct {
	o       Options
	steady  func() time.Time
	dropped atomic.Int64
}

// NewMover returns the Mover of a Log.
func NewMover(o Options) *Mover { return &Mover{o: o, steady: base.Steady(o.Updates.Clock)} }

// Dropped returns the number of dead records that Move has discarded for lack of a dead letter topic.
func (m *Mover) Dropped() int64 { return m.dropped.Load() }

// Move implements share.Options.MoveDead.
func (m *Mover) Move(ctx context.Context, group string, from base.TopicPartition, member queue.Member, dead []queue.Delivery) (err error) {
	defer func() {
		if errors.Is(err, engine.ErrClosed) {
			<-ctx.Done() // not a failure to report: the Manager is about to close
		}
	}()
	t := m.o.Topics.Catalog.Topic(from.Topic)
	if t == nil {
		return engine.ErrTopicDeleted
	}
	p, err := t.Partition(from.Partition)
	if err != nil {
		return err
	}
	cfg := queueadmin.ReadConfig(m.o.Configs, group)
	// The setting was removed after the records died, or the queue would read the letters and loop.
	if name := cfg.DeadLetterTopic; name == "" || name == from.Topic {
		err := m.acceptWith(ctx, p, group, member, dead, func(*update.Tx, engine.Record, *queue.Delivery) error { return nil })
		if err == nil {
			m.dropped.Add(int64(len(dead)))
			m.o.Logger.Warn("dead letters dropped; the queue has no dead letter topic, or reads it", "group", group,
				"topic", from.Topic, "partition", from.Partition, "offset", dead[0].Offset, "count", len(dead))
		}
		return err
	}
	if err := m.EnsureTopic(ctx, group, cfg.DeadLetterTopic); err != nil {
		return err
	}
	move := func(dead []queue.Delivery, withCopy bool) error {
		return m.acceptWith(ctx, p, group, member, dead, func(tx *update.Tx, r engine.Record, d *queue.Delivery) error {
			r.Headers = slices.DeleteFunc(r.Headers, m.isPendingDelay)
			// The copy of an event would outlast its stream. A deletion needs its copy, because an erasure removes the original.
			isEvent := t.HasStreams() && r.Value != nil
			letter := New(cfg.DeadLetterTopic, group, r, d, withCopy && !isEvent)
			if !withCopy || isEvent {
				letter.Headers = append(letter.Headers, recordbatch.RecordHeader{Key: topicIDHeader, Value: []byte(t.ID.String())})
			}
			if isEvent {
				letter.Headers = append(letter.Headers, recordbatch.RecordHeader{Key: eventHeader})
			}
			return tx.Produce(1, func(int) *engine.Record { return &letter })
		})
	}
	if err := move(dead, cfg.DeadLetterCopy); !produce.IsTooLarge(err) {
		return err
	}
	for one := range slices.Chunk(dead, 1) {
		if err = move(one, cfg.DeadLetterCopy); produce.IsTooLarge(err) {
			if err = move(one, false); err == nil {
				m.o.Logger.Warn(TooLargeMessage, "group", group, "topic", from.Topic,
					"partition", from.Partition, "offset", one[0].Offset)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isPendingDelay reports whether a dead job's header still delays it, because an operator has run the job early. The header
// would delay the dead letter in a queue that reads it.
func (m *Mover) isPendingDelay(h recordbatch.RecordHeader) bool {
	if h.Key != queue.NotBeforeHeader {
		return false
	}
	due, err := strconv.ParseInt(string(h.Value), 10, 64)
	return err == nil && due > m.o.Updates.Clock.Now().UnixMilli()
}

// CreatesTopic reports whether EnsureTopic would create a topic.
func (m *Mover) CreatesTopic(group, name string) bool {
	return name == queueadmin.DefaultDeadLetterTopic(group) && m.o.Topics.Catalog.Topic(name) == nil
}

// EnsureTopic creates a group's dead letter topic if it is the default one and does not exist.
func (m *Mover) EnsureTopic(ctx context.Context, group, name string) error {
	if !m.CreatesTopic(group, name) {
		return nil
	}
	// A dead letter is larger than its record, whose topic may also have a higher limit than the default.
	_, err := m.o.Topics.Create(ctx, name, topicconfig.Config{Partitions: 1, MaxMessageBytes: txbuf.BytesMax}, false)
	if errors.Is(err, engine.ErrTopicExists) {
		return nil
	}
	return err
}

// acceptWith accepts a member's deliveries in one transaction, together with what fn adds for each.
func (m *Mover) acceptWith(ctx context.Context, p *catalog.Partition, group string, member queue.Member, deliveries []queue.Delivery,
	fn func(tx *update.Tx, r engine.Record, d *queue.Delivery) error) error {
	return m.update(ctx, func(tx *update.Tx) error {
		acks := engine.Acks{In: p.At, Group: group, Member: member}
		for i := range deliveries {
			d := &deliveries[i]
			r, err := worker.RecordOf(p.Name(), d)
			if err == nil {
				err = fn(tx, r, d)
			}
			if err != nil {
				return err
			}
			acks.List = append(acks.List, ackOf(d, queue.Accept))
		}
		tx.Accept(acks)
		return nil
	})
}

// update runs a transaction, for which Close waits.
func (m *Mover) update(ctx context.Context, fn func(*update.Tx) error) error {
	if err := m.o.Calls.Begin(ctx); err != nil {
		return err
	}
	defer m.o.Calls.End()
	return m.o.Updates.Update(ctx, fn)
}

func ackOf(d *queue.Delivery, t queue.AckType) queue.Ack {
	return queue.Ack{First: d.Offset, Last: d.Offset, Lock: d.Lock, Type: t}
}

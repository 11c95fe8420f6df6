package leatwatermill

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/leatlog/leat"
)

// source is a leat.ConsumerGroup or, without a group, a leat.Consumer.
type source interface {
	Poll(ctx context.Context, max int) ([]leat.Record, error)
	Pause(tps ...leat.TopicPartition) error
	Resume(tps ...leat.TopicPartition) error
	Close() error
}

// subscription is one call of Subscribe. A goroutine polls, as a member of a group must all the
// time, and each partition that has records has a lane, which hands them out one by one. Meanwhile the
// partition is paused, so that a lane has what one Poll returned, and no more.
type subscription struct {
	cfg    *SubscriberConfig
	fields watermill.LogFields
	from   source
	member *leat.ConsumerGroup // from, or nil without a group
	out    chan *message.Message
	ctx    context.Context // of the messages: ends with that of Subscribe, and with Close
	cancel context.CancelFunc

	mu    sync.Mutex // lock order: mu, then what from has
	lanes map[leat.TopicPartition]*lane
}

// lane is a partition whose records are handed out.
type lane struct {
	tp leat.TopicPartition
	// ending ends when no more messages may be handed out, with the subscription at the latest, and
	// lost when not even the ack of the last one counts.
	ending, lost context.Context
	end, lose    context.CancelFunc
	done         chan struct{} // closed by the lane's goroutine
}

// open joins the group, or makes a consumer.
func (s *Subscriber) open(ctx context.Context, topic string) (*subscription, error) {
	sub := &subscription{
		cfg: &s.cfg, fields: watermill.LogFields{"topic": topic, "group": s.cfg.Group},
		out: make(chan *message.Message), lanes: make(map[leat.TopicPartition]*lane),
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.ctx, cancel)
	sub.ctx, sub.cancel = ctx, func() { stop(); cancel() }
	err := sub.connect(s.log, topic)
	if err != nil {
		sub.cancel()
		if s.ctx.Err() != nil {
			err = leat.ErrClosed
		}
		return nil, err
	}
	return sub, nil
}

func (s *subscription) connect(log *leat.Log, topic string) (err error) {
	if s.cfg.Group == "" {
		opts := []leat.ConsumerOption{leat.Assign(topic)}
		for _, o := range s.cfg.Options {
			if o != nil {
				opts = append(opts, o.(leat.ConsumerOption)) // validate has seen to it
			}
		}
		s.from, err = log.NewConsumer(opts...)
		return err
	}
	opts := append(s.cfg.Options[:len(s.cfg.Options):len(s.cfg.Options)],
		leat.OnRevoked(func(_ context.Context, tps []leat.TopicPartition) { s.retire(s.cfg.GracePeriod, tps...) }),
		leat.OnLost(func(_ context.Context, tps []leat.TopicPartition) { s.retire(0, tps...) }))
	s.member, err = log.JoinGroup(s.ctx, s.cfg.Group, []string{topic}, opts...)
	s.from = s.member
	return err
}

// run polls until the subscription ends, and leaves nothing behind.
func (s *subscription) run() error {
	defer s.cancel()
	for {
		records, err := s.from.Poll(s.ctx, 0)
		if s.ctx.Err() != nil || errors.Is(err, leat.ErrClosed) {
			break // records that were not handed out come again
		}
		if err != nil { // an error that stays is not returned at once again
			s.cfg.Logger.Error("Reading failed, and goes on", err, s.fields)
			continue
		}
		s.spread(records)
	}
	s.mu.Lock()
	tps := make([]leat.TopicPartition, 0, len(s.lanes))
	for tp := range s.lanes {
		tps = append(tps, tp)
	}
	s.mu.Unlock()
	s.retire(s.cfg.GracePeriod, tps...)
	return s.from.Close()
}

// spread gives each partition's records to a lane.
func (s *subscription) spread(records []leat.Record) {
	var order []leat.TopicPartition
	byPartition := make(map[leat.TopicPartition][]leat.Record)
	for _, r := range records {
		tp := leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}
		if byPartition[tp] == nil {
			order = append(order, tp)
		}
		byPartition[tp] = append(byPartition[tp], r)
	}
	for _, tp := range order {
		s.retire(s.cfg.GracePeriod, tp) // one is there only if the topic was deleted and made anew
		s.begin(tp, byPartition[tp])
	}
}

func (s *subscription) begin(tp leat.TopicPartition, records []leat.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.from.Pause(tp); err != nil {
		if !errors.Is(err, leat.ErrNotAssigned) && !errors.Is(err, leat.ErrClosed) {
			s.cfg.Logger.Error("Pausing a partition failed", err, s.fields)
		}
		return // it was lost just now, and who has it gets the records
	}
	l := &lane{tp: tp, done: make(chan struct{})}
	l.lost, l.lose = context.WithCancel(context.Background())
	l.ending, l.end = context.WithCancel(s.ctx)
	s.lanes[tp] = l
	go s.hand(l, records)
}

// hand is the goroutine of a lane.
func (s *subscription) hand(l *lane, records []leat.Record) {
	defer close(l.done)
	defer l.lose()
	defer l.end()
	finished := true
	for i := range records {
		if finished = s.settle(l, &records[i]); !finished {
			break
		}
	}
	// With mu, or the partition might have been given up and come back between the two.
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.lanes, l.tp)
	if !finished {
		return
	}
	if err := s.from.Resume(l.tp); err != nil && !errors.Is(err, leat.ErrNotAssigned) && !errors.Is(err, leat.ErrClosed) {
		s.cfg.Logger.Error("Resuming a partition failed", err, s.fields)
	}
}

// settle hands out a record until it is acked. It returns false if the lane ends before.
func (s *subscription) settle(l *lane, r *leat.Record) bool {
	for {
		acked, again := s.offer(l, r)
		if acked || !again {
			return acked
		}
		if s.cfg.NackDelay > 0 {
			timer := time.NewTimer(s.cfg.NackDelay)
			select {
			case <-timer.C:
			case <-l.ending.Done():
				timer.Stop()
			}
		}
		if l.ending.Err() != nil {
			return false
		}
	}
}

// offer hands out a record once. again says that it was nacked. What Transactional has stored is acked,
// whatever comes behind it.
func (s *subscription) offer(l *lane, r *leat.Record) (acked, again bool) {
	d := &delivery{record: *r, member: s.member}
	ctx, cancel := context.WithCancelCause(context.WithValue(s.ctx, deliveryKey{}, d))
	defer cancel(nil)
	d.ctx = ctx
	m := newMessage(r)
	m.SetContext(ctx)
	if l.ending.Err() != nil { // select takes either
		return false, false
	}
	select {
	case s.out <- m:
	case <-l.ending.Done():
		return false, false
	}
	select {
	case <-m.Acked():
		cancel(errAcked)
		if s.member != nil {
			s.member.Mark(*r)
		}
		return true, false
	case <-m.Nacked():
		return d.stored.Load(), true
	case <-l.lost.Done():
		return false, false
	}
}

// retire ends the lanes of partitions. Messages that are being handled may be acked for so long.
func (s *subscription) retire(grace time.Duration, tps ...leat.TopicPartition) {
	var lanes []*lane
	s.mu.Lock()
	for _, tp := range tps {
		if l := s.lanes[tp]; l != nil {
			l.end()
			lanes = append(lanes, l)
		}
	}
	s.mu.Unlock()
	if len(lanes) == 0 {
		return
	}
	patience, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	for _, l := range lanes {
		select {
		case <-l.done:
		case <-patience.Done():
			l.lose()
			<-l.done
		}
	}
}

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

// nackDelayMax ends the doubling of SubscriberConfig.NackDelay.
const nackDelayMax = 30 * time.Second

// source is a leat.ConsumerGroup or, without a group, a leat.Consumer.
type source interface {
	Poll(ctx context.Context, max int) ([]leat.Record, error)
	Pause(tps ...leat.TopicPartition) error
	Resume(tps ...leat.TopicPartition) error
	Close() error
}

// subscription is the state of one Subscribe call. One goroutine polls continuously, as a group
// member must. Each partition with polled records has a lane, which delivers them one at a time.
// The partition is paused meanwhile, so a lane holds at most the records of one Poll.
type subscription struct {
	cfg    *SubscriberConfig
	fields watermill.LogFields
	from   source
	member *leat.ConsumerGroup // same as from, or nil without a group
	out    chan *message.Message
	ctx    context.Context // parent of message contexts; canceled by Subscribe's context or by Close
	cancel context.CancelFunc

	mu    sync.Mutex // lock order: mu before the locks inside from
	lanes map[leat.TopicPartition]*lane
}

// lane delivers the polled records of one partition.
type lane struct {
	tp leat.TopicPartition
	// ending is canceled when the lane must stop delivering messages, at the latest when the
	// subscription ends. lost is canceled when the ack of the message in flight no longer counts.
	ending, lost context.Context
	end, lose    context.CancelFunc
	done         chan struct{} // closed by the lane's goroutine
}

// open creates a subscription by joining the group or, without a group, creating a consumer.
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
				opts = append(opts, o.(leat.ConsumerOption)) // checked by validate
			}
		}
		s.from, err = log.NewConsumer(opts...)
		return err
	}
	opts := append(s.cfg.Options[:len(s.cfg.Options):len(s.cfg.Options)],
		leat.OnRevoked(func(_ context.Context, tps []leat.TopicPartition) { s.stopLanes(s.cfg.GracePeriod, tps...) }),
		leat.OnLost(func(_ context.Context, tps []leat.TopicPartition) { s.stopLanes(0, tps...) }))
	s.member, err = log.JoinGroup(s.ctx, s.cfg.Group, []string{topic}, opts...)
	s.from = s.member
	return err
}

// run polls until the subscription ends, then stops the lanes and closes the source.
func (s *subscription) run() error {
	defer s.cancel()
	for {
		records, err := s.from.Poll(s.ctx, 0)
		if s.ctx.Err() != nil || errors.Is(err, leat.ErrClosed) {
			break // undelivered records will be consumed again
		}
		if err != nil { // Poll backs off on a persistent error, so this does not spin
			s.cfg.Logger.Error("Polling failed; retrying", err, s.fields)
			continue
		}
		s.dispatch(records)
	}
	s.mu.Lock()
	tps := make([]leat.TopicPartition, 0, len(s.lanes))
	for tp := range s.lanes {
		tps = append(tps, tp)
	}
	s.mu.Unlock()
	s.stopLanes(s.cfg.GracePeriod, tps...)
	return s.from.Close()
}

// dispatch starts a lane for each partition in records.
func (s *subscription) dispatch(records []leat.Record) {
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
		s.stopLanes(s.cfg.GracePeriod, tp) // a lane exists only if the topic was deleted and recreated
		s.startLane(tp, byPartition[tp])
	}
}

func (s *subscription) startLane(tp leat.TopicPartition, records []leat.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.from.Pause(tp); err != nil {
		if !errors.Is(err, leat.ErrNotAssigned) && !errors.Is(err, leat.ErrClosed) {
			s.cfg.Logger.Error("Pausing a partition failed", err, s.fields)
		}
		return // the partition was just lost; its new owner gets the records
	}
	l := &lane{tp: tp, done: make(chan struct{})}
	l.lost, l.lose = context.WithCancel(context.Background())
	l.ending, l.end = context.WithCancel(s.ctx)
	s.lanes[tp] = l
	go s.runLane(l, records)
}

// runLane is the main function of a lane's goroutine.
func (s *subscription) runLane(l *lane, records []leat.Record) {
	defer close(l.done)
	defer l.lose()
	defer l.end()
	finished := true
	for i := range records {
		finished = s.deliverUntilAcked(l, &records[i])
		if !finished {
			break
		}
	}
	// Hold mu, or the partition could be revoked and reassigned between delete and Resume.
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

// deliverUntilAcked redelivers a record until it is acked. It returns false if the lane ends first.
func (s *subscription) deliverUntilAcked(l *lane, r *leat.Record) bool {
	delayMax := max(s.cfg.NackDelay, nackDelayMax)
	for delay := s.cfg.NackDelay; ; delay = min(2*delay, delayMax) {
		acked, again := s.deliver(l, r)
		if acked || !again {
			return acked
		}
		if s.cfg.NackDelay > 0 {
			timer := time.NewTimer(delay)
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

// deliver delivers a record once; again reports a nack. A record whose output Transactional has
// stored counts as acked even if it is nacked afterward.
func (s *subscription) deliver(l *lane, r *leat.Record) (acked, again bool) {
	d := &delivery{record: *r, member: s.member}
	ctx, cancel := context.WithCancelCause(context.WithValue(s.ctx, deliveryKey{}, d))
	defer cancel(nil)
	held, release := context.WithCancelCause(l.lost)
	defer release(nil)
	d.ctx, d.held = ctx, held
	m := newMessage(r)
	m.SetContext(ctx)
	if l.ending.Err() != nil { // check first, because select chooses randomly among ready cases
		return false, false
	}
	select {
	case s.out <- m:
	case <-l.ending.Done():
		return false, false
	}
	select {
	case <-m.Acked():
		release(errAcked)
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

// stopLanes stops the lanes of the given partitions, and waits up to grace for messages in flight
// to be acked.
func (s *subscription) stopLanes(grace time.Duration, tps ...leat.TopicPartition) {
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
	graceCtx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	for _, l := range lanes {
		select {
		case <-l.done:
		case <-graceCtx.Done():
			l.lose()
			<-l.done
		}
	}
}

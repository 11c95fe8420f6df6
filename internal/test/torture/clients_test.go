package torture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/history"
)

const (
	// sendEvery is the interval between a producer's sends, and inFlightMax the limit on its
	// unacknowledged sends.
	sendEvery   = 3 * time.Millisecond
	inFlightMax = 200
	// deliveryTimeout is the time after which a producer gives up on a record.
	deliveryTimeout = 4 * time.Second
	pollTimeout     = 300 * time.Millisecond
	callTimeout     = 5 * time.Second
)

// startClients starts the clients of every node and the external clients.
func (r *torture) startClients() {
	for _, id := range r.nodes {
		r.startClientsOf(id)
	}
	r.dial()
	r.startClientsOf(dialedID)
	r.clients.Go(func() { r.produceOutside(rand.New(rand.NewPCG(r.seed, 4))) })
	r.clients.Go(func() { r.ask(rand.New(rand.NewPCG(r.seed, 5))) })
	r.roam(6, 50, r.readToEnd)
	r.roam(7, 50, r.trim)
	r.roam(8, 300, r.compact)
	r.roam(9, 50, newRecreator(r).use)
	names := &topicChurn{r: r}
	r.roam(10, 100, names.use)
	r.roam(11, 100, names.use)
	r.roam(12, 50, r.watermarks)
	r.roam(13, 100, r.writeState)
}

// roam starts a client that uses each running node in turn, and sometimes the dialed Log. It pauses for up to
// 2*ms milliseconds in between.
func (r *torture) roam(seed uint64, ms int, use func(*leat.Log, *rand.Rand)) {
	r.clients.Go(func() {
		rng := rand.New(rand.NewPCG(r.seed, seed))
		for id := 0; r.pause(time.Duration(ms+rng.IntN(ms)) * time.Millisecond); {
			l := r.dialed.Load()
			if rng.IntN(4) > 0 {
				id, l = r.c.NextRunning(id, 0)
			}
			if l != nil {
				use(l, rng)
			}
		}
	})
}

// startClientsOf starts a node's clients, which stop when the node is removed.
func (r *torture) startClientsOf(id int) {
	rng := func(n uint64) *rand.Rand { return rand.New(rand.NewPCG(r.seed, uint64(id)<<8|n)) }
	r.clients.Go(func() { r.produce(id, rng(1)) })
	r.clients.Go(func() { r.consume(id, rng(2)) })
	r.clients.Go(func() { r.join(id, rng(3)) })
	r.clients.Go(func() { r.work(id, rng(4)) })
	r.clients.Go(func() { r.useTables(id, rng(5)) })
	r.clients.Go(func() { r.onNode(id, func(l *leat.Log) { r.tables.process(r.ctx, l) }) })
}

// onNode calls use with each incarnation of a node, pausing in between, until the node is removed
// or the clients are stopped.
func (r *torture) onNode(id int, use func(l *leat.Log)) {
	for r.pause(10*time.Millisecond) && (id == dialedID || !r.c.IsRemoved(id)) {
		if l := r.log(id); l != nil {
			use(l)
		}
	}
}

// pauseProducers stops the producers from sending and waits for their sends in flight.
func (r *torture) pauseProducers() {
	r.quiet.Store(true)
	for r.sending.Load() > 0 && r.pause(5*time.Millisecond) {
	}
}

// sender numbers a producer's sends and records them in the history.
type sender struct {
	r        *torture
	producer string
	next     [torturePartitionsMax]int64
	inFlight chan struct{}
}

func (r *torture) newSender(client string) *sender {
	return &sender{r: r, producer: r.incarnationName(client), inFlight: make(chan struct{}, inFlightMax)}
}

// begin records the start of a send; call done after the send ends. It returns false if nothing
// should be sent now.
func (s *sender) begin(rng *rand.Rand, idempotent bool) (p int32, value string, call history.Call, ok bool) {
	if s.r.quiet.Load() {
		return 0, "", call, false
	}
	select {
	case s.inFlight <- struct{}{}:
	case <-s.r.ctx.Done():
		return 0, "", call, false
	}
	s.r.sending.Add(1)
	if s.r.quiet.Load() {
		s.done()
		return 0, "", call, false
	}
	p = rng.Int32N(s.r.partitions.Load())
	value = fmt.Sprintf("%s/%d/%d", s.producer, p, s.next[p])
	call = s.r.h.Begin(s.producer, history.Send{
		Partition: partition(p), Producer: s.producer, Sequence: s.next[p], Values: []string{value}, Idempotent: idempotent,
	})
	s.next[p]++
	return p, value, call, true
}

func (s *sender) done() {
	<-s.inFlight
	s.r.sending.Add(-1)
}

// produce produces through the Go API on each incarnation of a node.
func (r *torture) produce(id int, rng *rand.Rand) {
	r.onNode(id, func(l *leat.Log) {
		idempotent := rng.IntN(4) > 0
		opts := []leat.ProducerOption{leat.WithPartitioner(leat.ManualPartitioner), leat.WithDeliveryTimeout(deliveryTimeout)}
		if !idempotent {
			opts = append(opts, leat.WithoutIdempotence())
		}
		p, err := l.NewProducer(opts...)
		if err != nil {
			return
		}
		r.produceBy(l, p, r.newSender(fmt.Sprintf("producer%d", id)), idempotent, rng)
		_ = p.Close() // each record's outcome is already recorded
	})
}

// produceBy sends a limited number of records, and stops early if the node closes the producer.
func (r *torture) produceBy(l *leat.Log, p *leat.Producer, s *sender, idempotent bool, rng *rand.Rand) {
	var closed atomic.Bool
	for n := 3000; n > 0 && !closed.Load() && r.pause(sendEvery); n-- {
		to, value, call, ok := s.begin(rng, idempotent)
		if !ok {
			continue
		}
		rec := leat.Record{Topic: tortureTopic, Partition: to, Value: []byte(value)}
		refused := rng.IntN(100) == 0
		if refused {
			rec.Headers = []leat.Header{{Key: "too large", Value: make([]byte, 2<<20)}}
		}
		p.Produce(r.ctx, rec, func(m leat.RecordMetadata, err error) {
			defer s.done()
			switch {
			case errors.Is(err, leat.ErrRecordTooLarge):
				call.Failed(err)
			case err == nil && !r.c.Killed(l):
				call.OK(history.Result{Offset: int64(m.Offset)})
			case err == nil:
				call.Unknown(errors.New("the node was killed"))
			default:
				call.Unknown(err)
				closed.Store(closed.Load() || errors.Is(err, leat.ErrClosed) || errors.Is(err, leat.ErrStorageFailed))
			}
		})
	}
}

// produceOutside produces through a Kafka client.
func (r *torture) produceOutside(rng *rand.Rand) {
	for r.pause(10 * time.Millisecond) {
		client, err := kgo.NewClient(kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.c.Dial),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic(tortureTopic),
			kgo.RecordDeliveryTimeout(deliveryTimeout), kgo.ProduceRequestTimeout(deliveryTimeout), kgo.ProducerLinger(0),
			kgo.MetadataMinAge(100*time.Millisecond))
		if err != nil {
			r.t.Error(err)
			return
		}
		s := r.newSender("kafka")
		for n := 3000; n > 0 && r.pause(sendEvery); n-- {
			to, value, call, ok := s.begin(rng, true)
			if !ok {
				continue
			}
			client.Produce(r.ctx, &kgo.Record{Partition: to, Value: []byte(value)}, func(rec *kgo.Record, err error) {
				defer s.done()
				if err == nil {
					call.OK(history.Result{Offset: rec.Offset})
				} else {
					call.Unknown(err)
				}
			})
		}
		client.Close()
	}
}

// reader tracks a consumer's positions and records its reads.
type reader struct {
	r     *torture
	name  string
	topic string // topic name in the history
	next  map[int32]int64
	// moved is when the positions were last discarded. A poll that began earlier is treated as
	// reading after that time.
	moved time.Duration
}

func (r *torture) newReader(name, topic string) *reader {
	return &reader{r: r, name: name, topic: topic, next: make(map[int32]int64)}
}

// got records the result of a poll that started at begun.
func (d *reader) got(begun time.Duration, rs []leat.Record) {
	byPartition := make(map[int32][]history.Record)
	for _, rec := range rs {
		byPartition[rec.Partition] = append(byPartition[rec.Partition], history.Record{Offset: int64(rec.Offset), Value: strings.Clone(string(rec.Value))})
	}
	begun = max(begun, d.moved)
	for p, records := range byPartition {
		at, ok := d.next[p]
		if !ok {
			at = records[0].Offset
		}
		d.next[p] = records[len(records)-1].Offset + 1
		d.r.h.Add(history.Op{Client: d.name, Action: history.Read{Partition: history.Partition{Topic: d.topic, Number: p}, Position: at},
			Start: begun, End: d.r.h.Since(), Outcome: history.OK, Result: history.Result{Records: records}})
	}
}

// consume consumes through the Go API on each incarnation of a node. It either resumes from its
// previous positions or starts over.
func (r *torture) consume(id int, rng *rand.Rand) {
	d := r.newReader(r.incarnationName(fmt.Sprintf("consumer%d", id)), tortureTopic)
	r.onNode(id, func(l *leat.Log) {
		if rng.IntN(4) == 0 {
			d = r.newReader(r.incarnationName(fmt.Sprintf("consumer%d", id)), tortureTopic)
		}
		c, err := l.NewConsumer(leat.Assign(tortureTopic), leat.StartAt(func(p *leat.Partition) (leat.Offset, error) {
			at, ok := d.next[p.Number()]
			if !ok {
				d.next[p.Number()] = 0
			}
			return leat.Offset(at), nil
		}))
		if err != nil {
			return
		}
		for n := 1000; n > 0; n-- {
			begun := r.h.Since()
			ctx, cancel := context.WithTimeout(r.ctx, pollTimeout)
			rs, err := c.Poll(ctx, 500)
			cancel()
			if r.c.Killed(l) || r.ctx.Err() != nil {
				break
			}
			d.got(begun, rs)
			var out *leat.OffsetOutOfRangeError
			if errors.As(err, &out) {
				// Either the record was deleted, or this replica lags behind the position reached
				// on another node and will catch up.
				_ = c.Seek(leat.TopicPartition{Topic: out.Topic, Partition: out.Partition}, max(out.Offset, out.LogStart))
				r.pause(10 * time.Millisecond)
			} else if err != nil && !errors.Is(err, context.DeadlineExceeded) {
				break
			}
		}
		_ = c.Close() // may already be closed with its node
	})
}

// readToEnd reads the newest records up to the end several times. On any node, the result must
// include the records acknowledged before the read began.
func (r *torture) readToEnd(l *leat.Log, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	tp := leat.TopicPartition{Topic: tortureTopic, Partition: rng.Int32N(r.partitions.Load())}
	c, err := l.NewConsumer(leat.Assign(tp.Topic, tp.Partition), leat.StartAt(func(p *leat.Partition) (leat.Offset, error) {
		end, err := leat.Latest(p)
		return max(0, end-10), err
	}))
	if err != nil {
		return
	}
	defer c.Close()
	d := r.newReader(r.incarnationName("to-end"), tortureTopic)
	for range 5 {
		begun := r.h.Since()
		var rs []leat.Record
		for rec, err := range c.RecordsToEnd(ctx) {
			if err != nil {
				return
			}
			rs = append(rs, rec)
		}
		at, err := c.Position(tp)
		if err != nil || r.c.Killed(l) {
			return
		}
		d.got(begun, rs)
		// Record that nothing followed this offset at some point during the read.
		r.h.Add(history.Op{Client: d.name, Action: history.Read{Partition: partition(tp.Partition), Position: int64(at), Current: true},
			Start: begun, End: r.h.Since(), Outcome: history.OK})
	}
}

// join consumes and commits as a member of the group.
func (r *torture) join(id int, rng *rand.Rand) {
	r.onNode(id, func(l *leat.Log) {
		m := &member{l: l, reader: *r.newReader(r.incarnationName(fmt.Sprintf("member%d", id)), tortureTopic), due: make(map[leat.TopicPartition]leat.OffsetAndMetadata)}
		r.mu.Lock()
		r.members = append(r.members, m.name)
		r.mu.Unlock()
		ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
		g, err := l.JoinGroup(ctx, tortureGroup, []string{tortureTopic}, leat.WithAutoCommit(0), leat.WithResetPolicy(leat.ResetEarliest), // trims can overtake the group
			leat.OnAssigned(m.assigned), leat.OnRevoked(m.revoked), leat.OnLost(m.revoked))
		cancel()
		if err != nil {
			return
		}
		for n := 200 + rng.IntN(400); n > 0; n-- {
			if !m.poll(g) {
				break
			}
		}
		_ = g.Close() // may already be closed with its node
	})
}

// member is one membership of the group.
type member struct {
	l *leat.Log

	mu sync.Mutex // a closing node revokes partitions concurrently with the code after Poll
	reader
	// due holds the consumed offsets of the member's partitions that are not known to be committed.
	// Their commit is retried, because there may be no later records to trigger another.
	due map[leat.TopicPartition]leat.OffsetAndMetadata
}

// assigned is called by Poll.
func (m *member) assigned(_ context.Context, tps []leat.TopicPartition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, tp := range tps {
		delete(m.next, tp.Partition)
		m.r.h.Note(m.name, history.Seek{Partition: partition(tp.Partition), Position: history.None})
		if !m.r.c.Killed(m.l) {
			m.r.h.Note(m.name, history.Own{Group: tortureGroup, Partition: partition(tp.Partition), Member: m.name, Generation: history.None})
		}
	}
	m.moved = m.r.h.Since()
}

func (m *member) revoked(_ context.Context, tps []leat.TopicPartition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, tp := range tps {
		delete(m.next, tp.Partition)
		delete(m.due, tp)
	}
}

// poll polls once and commits. It returns false when the membership has ended.
func (m *member) poll(g *leat.ConsumerGroup) bool {
	begun := m.r.h.Since()
	ctx, cancel := context.WithTimeout(m.r.ctx, pollTimeout)
	rs, err := g.Poll(ctx, 500)
	cancel()
	if m.r.c.Killed(m.l) || m.r.ctx.Err() != nil {
		return false
	}
	due := m.recordPoll(begun, rs)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return !errors.Is(err, leat.ErrClosed) && m.r.pause(20*time.Millisecond)
	}
	if len(due) == 0 {
		return true
	}
	var calls []history.Call
	for tp, o := range due {
		calls = append(calls, m.r.h.Begin(m.name, history.Commit{
			Group: tortureGroup, Partition: partition(tp.Partition), Member: m.name, Generation: history.None, Offset: int64(o.Offset),
		}))
	}
	ctx, cancel = context.WithTimeout(m.r.ctx, callTimeout)
	err = g.CommitOffsets(ctx, due)
	cancel()
	if err == nil {
		m.mu.Lock()
		clear(m.due)
		m.mu.Unlock()
	}
	for _, call := range calls {
		m.r.ended(m.l, call, err)
	}
	return true
}

// recordPoll records the result of a poll that started at begun, and returns the offsets to commit.
func (m *member) recordPoll(begun time.Duration, rs []leat.Record) map[leat.TopicPartition]leat.OffsetAndMetadata {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.got(begun, rs)
	for _, rec := range rs {
		m.due[leat.TopicPartition{Topic: tortureTopic, Partition: rec.Partition}] = leat.OffsetAndMetadata{Offset: rec.Offset + 1, LeaderEpoch: rec.LeaderEpoch}
	}
	return maps.Clone(m.due)
}

// ask queries leaders for end offsets, and coordinators for committed offsets and members.
func (r *torture) ask(rng *rand.Rand) {
	client, err := kgo.NewClient(kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.c.Dial), kgo.MetadataMinAge(50*time.Millisecond), kgo.RetryTimeout(callTimeout))
	if err != nil {
		r.t.Error(err)
		return
	}
	defer client.Close()
	for r.pause(20 * time.Millisecond) {
		switch rng.IntN(5) {
		case 0, 1:
			r.askEnd(client, rng.Int32N(r.partitions.Load()))
		case 2, 3:
			r.askCommitted(client)
		case 4:
			r.askOwners(rng)
		}
	}
}

// askOwners queries the group's assignment with its epochs, because a member is not told its own
// epoch.
func (r *torture) askOwners(rng *rand.Rand) {
	_, l := r.c.NextRunning(rng.IntN(r.c.Len()), 0)
	if l == nil {
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	d, err := l.DescribeGroup(ctx, tortureGroup)
	if err != nil || r.c.Killed(l) {
		return
	}
	for _, m := range d.Members {
		for _, tp := range slices.Concat(m.Assigned, m.Revoking) {
			r.h.Note("asker", history.Own{Group: tortureGroup, Partition: partition(tp.Partition), Member: m.ID, Generation: int64(m.Epoch), Described: true})
		}
	}
}

func (r *torture) askEnd(client *kgo.Client, p int32) {
	req := kmsg.NewPtrListOffsetsRequest()
	part := kmsg.NewListOffsetsRequestTopicPartition()
	part.Partition, part.Timestamp = p, -1
	topic := kmsg.NewListOffsetsRequestTopic()
	topic.Topic, topic.Partitions = tortureTopic, append(topic.Partitions, part)
	req.ReplicaID, req.Topics = -1, append(req.Topics, topic)
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	call := r.h.Begin("asker", history.EndOffset{Partition: partition(p)})
	resp, err := req.RequestWith(ctx, client)
	switch {
	case err != nil:
		call.Unknown(err)
	case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].ErrorCode != 0:
		call.Unknown(fmt.Errorf("answer %+v", resp.Topics))
	default:
		call.OK(history.Result{Offset: resp.Topics[0].Partitions[0].Offset})
	}
}

func (r *torture) askCommitted(client *kgo.Client) {
	req := kmsg.NewPtrOffsetFetchRequest()
	topic := kmsg.NewOffsetFetchRequestTopic()
	topic.Topic = tortureTopic
	calls := make([]history.Call, r.partitions.Load())
	for p := range int32(len(calls)) {
		topic.Partitions = append(topic.Partitions, p)
		calls[p] = r.h.Begin("asker", history.Committed{Group: tortureGroup, Partition: partition(p)})
	}
	req.Group, req.Topics = tortureGroup, append(req.Topics, topic)
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, client)
	if err == nil && resp.ErrorCode != 0 {
		err = fmt.Errorf("error code %d", resp.ErrorCode)
	}
	answers := make(map[int32]kmsg.OffsetFetchResponseTopicPartition)
	if err == nil {
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				answers[p.Partition] = p
			}
		}
	}
	for p, call := range calls {
		a, ok := answers[int32(p)]
		switch {
		case err != nil:
			call.Unknown(err)
		case !ok || a.ErrorCode != 0:
			call.Unknown(fmt.Errorf("answer %+v", a))
		default:
			call.OK(history.Result{Offset: a.Offset})
		}
	}
}

package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/history"
)

// admin runs and records an operation that changes topics or nodes. l is the node that it runs on,
// or nil.
func (r *torture) admin(l *leat.Log, what string, do func() error) error {
	if *tortureLog {
		r.t.Log(what)
	}
	call := r.h.Begin("admin", history.Admin{What: what})
	err := do()
	r.ended(l, call, err)
	return err
}

// ended records the outcome of a call that returns only an error.
func (r *torture) ended(l *leat.Log, call history.Call, err error) {
	if err = r.errOrKilled(l, err); err != nil {
		call.Unknown(err)
	} else {
		call.OK(history.Result{})
	}
}

// errOrKilled returns err, or an error if the call succeeded but its node was killed, because a
// real client would not have seen the result.
func (r *torture) errOrKilled(l *leat.Log, err error) error {
	if err == nil && l != nil && r.c.Killed(l) {
		return errors.New("the node was killed")
	}
	return err
}

// trim deletes some of a partition's oldest records. It keeps most of them for the final comparison
// of replicas.
func (r *torture) trim(l *leat.Log, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	p := rng.Int32N(r.partitions.Load())
	part, err := partitionOf(ctx, l, tortureTopic, p)
	if err != nil {
		return
	}
	info, err := part.Info(ctx)
	if err != nil {
		return
	}
	before := info.LogStart + leat.Offset(rng.Int64N(int64(info.HighWatermark-info.LogStart)/10+1))
	if rng.IntN(10) == 0 {
		before = info.HighWatermark + 1<<30 // beyond every replica's end, so the call is rejected
	}
	call := r.h.Begin("trimmer", history.Trim{Partition: partition(p), Before: int64(before)})
	if err = part.DeleteRecords(ctx, before); errors.Is(err, leat.ErrOffsetOutOfRange) && before > info.HighWatermark {
		call.Failed(err)
		return
	}
	r.ended(l, call, err)
}

// compact compacts either the state topic or the offsets topic, so that coordinators have to load
// from a compacted log.
func (r *torture) compact(l *leat.Log, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	t, err := l.Topic(ctx, []string{"__consumer_offsets", stateTopic}[rng.IntN(2)])
	if err != nil {
		return // no group exists yet
	}
	_ = r.admin(l, "compact "+t.Name(), func() error {
		res, err := t.Compact(ctx)
		r.compacted.Add(res.RecordsRemoved)
		return err
	})
}

const (
	// recreatedTopic is repeatedly deleted and recreated, and has size-based retention.
	recreatedTopic = "remade"
	recreatedGroup = "group-of-remade"
	// recreatedPad pads the topic's records so that only a few fit in recreatedBytes.
	recreatedPad   = 500
	recreatedBytes = 4 * recreatedPad
)

// recreator is the workload on recreatedTopic. It is the only client that deletes and creates the
// topic, so if a node has the same topic under that name before and after a call, the call used
// that topic.
type recreator struct {
	r            *torture
	incarnations map[leat.TopicID]string // topic names used in the history
	next         map[history.Partition]int64
	unsure       map[string]bool // values whose destination is unknown
	// doomed holds the incarnations whose deletion was requested. A lagging node may still know
	// them after the coordinator has dropped their offsets.
	doomed map[string]bool
}

func newRecreator(r *torture) *recreator {
	return &recreator{r: r, incarnations: make(map[leat.TopicID]string), next: make(map[history.Partition]int64), unsure: make(map[string]bool), doomed: make(map[string]bool)}
}

// incarnation returns the incarnation of the topic that a node knows, or "" for none.
func (m *recreator) incarnation(l *leat.Log) string {
	t, err := l.Topic(m.r.t.Context(), recreatedTopic)
	if err != nil {
		return ""
	}
	name, ok := m.incarnations[t.ID()]
	if !ok {
		name = history.Incarnation(recreatedTopic, len(m.incarnations))
		m.incarnations[t.ID()] = name
		m.r.h.Declare(name, history.Topic{Retained: true})
	}
	return name
}

func (m *recreator) use(l *leat.Log, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(m.r.ctx, callTimeout)
	defer cancel()
	if m.incarnation(l) == "" {
		_ = m.r.admin(l, "create topic "+recreatedTopic, func() error {
			_, err := l.CreateTopic(ctx, recreatedTopic, leat.TopicConfig{Partitions: sharedShards, RetentionBytes: recreatedBytes})
			return err
		})
	}
	m.send(ctx, l, rng)
	m.commit(ctx, l, rng)
	m.read(ctx, l)
	m.retain(ctx, l)
	if rng.IntN(5) == 0 {
		for _, name := range m.incarnations {
			m.doomed[name] = true
		}
		_ = m.r.admin(l, "delete topic "+recreatedTopic, func() error { return l.DeleteTopic(ctx, recreatedTopic) })
	}
}

// send produces a few records sequentially.
func (m *recreator) send(ctx context.Context, l *leat.Log, rng *rand.Rand) {
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner), leat.WithDeliveryTimeout(deliveryTimeout))
	if err != nil {
		return
	}
	defer p.Close()
	name := m.r.incarnationName("remade-producer")
	for n := 1 + rng.IntN(20); n > 0 && err == nil; n-- {
		to := history.Partition{Topic: m.incarnation(l), Number: rng.Int32N(sharedShards)}
		if to.Topic == "" {
			return
		}
		value := fmt.Sprintf("%s/%s/%d", name, to, m.next[to])
		send := history.Op{Client: name, Start: m.r.h.Since(), Action: history.Send{
			Partition: to, Producer: name, Sequence: m.next[to], Values: []string{value}, Idempotent: true}}
		m.next[to]++
		var got []leat.RecordMetadata
		got, err = p.ProduceSync(ctx, leat.Record{Topic: recreatedTopic, Partition: to.Number, Value: []byte(value),
			Headers: []leat.Header{{Key: "pad", Value: make([]byte, recreatedPad)}}})
		send.End = m.r.h.Since()
		if m.incarnation(l) != to.Topic {
			m.unsure[value] = true
			return
		}
		if err = m.r.errOrKilled(l, err); err != nil {
			send.Err = err.Error()
		} else {
			send.Outcome, send.Result.Offset = history.OK, int64(got[0].Offset)
		}
		m.r.h.Add(send)
	}
}

// commit fetches the committed offset of an empty group, then commits a different offset.
func (m *recreator) commit(ctx context.Context, l *leat.Log, rng *rand.Rand) {
	p := history.Partition{Topic: m.incarnation(l), Number: rng.Int32N(sharedShards)}
	if p.Topic == "" || m.doomed[p.Topic] {
		return
	}
	tp := leat.TopicPartition{Topic: recreatedTopic, Partition: p.Number}
	ask := history.Op{Client: "remade", Start: m.r.h.Since(), Action: history.Committed{Group: recreatedGroup, Partition: p}, Outcome: history.OK}
	offsets, err := l.GroupOffsets(ctx, recreatedGroup)
	ask.End = m.r.h.Since()
	if err != nil || m.r.c.Killed(l) || m.incarnation(l) != p.Topic {
		return
	}
	ask.Result.Offset = history.None
	if o, ok := offsets[tp]; ok {
		ask.Result.Offset = int64(o.Offset)
	}
	m.r.h.Add(ask)

	offset := 1 + rng.Int64N(1<<40) // unique for each commit
	commit := history.Op{Client: "remade", Start: m.r.h.Since()}
	err = l.SetGroupOffsets(ctx, recreatedGroup, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: leat.Offset(offset), LeaderEpoch: -1}})
	commit.End = m.r.h.Since()
	to := []string{p.Topic}
	if now := m.incarnation(l); now != p.Topic {
		err = errors.Join(err, errors.New("the topic was deleted or recreated during the call"))
		if now != "" {
			to = append(to, now)
		}
	}
	if err = m.r.errOrKilled(l, err); err != nil {
		commit.Err = err.Error()
	} else {
		commit.Outcome = history.OK
	}
	for _, p.Topic = range to {
		commit.Action = history.Commit{Group: recreatedGroup, Partition: p, Generation: history.None, Offset: offset}
		m.r.h.Add(commit)
	}
}

// read consumes the available records.
func (m *recreator) read(ctx context.Context, l *leat.Log) {
	from := m.incarnation(l)
	if from == "" {
		return
	}
	c, err := l.NewConsumer(leat.Assign(recreatedTopic), leat.WithResetPolicy(leat.ResetEarliest))
	if err != nil {
		return
	}
	defer c.Close()
	begun := m.r.h.Since()
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	rs, err := c.Poll(ctx, 0)
	if err != nil || m.r.c.Killed(l) || m.incarnation(l) != from {
		return
	}
	d := m.r.newReader(m.r.incarnationName("remade-consumer"), from)
	known := rs[:0]
	for _, rec := range rs {
		if !m.unsure[string(rec.Value)] {
			known = append(known, rec)
		}
	}
	d.got(begun, known)
}

// retain applies the topic's size-based retention on a node that leads it, which also truncates the
// Raft logs of the node's shards that were waiting for retention. Replicas built afterward receive
// only the remaining data, and compaction can reach data that it previously had to skip.
func (m *recreator) retain(ctx context.Context, l *leat.Log) {
	t, err := l.Topic(ctx, recreatedTopic)
	if err != nil {
		return
	}
	_ = m.r.admin(l, "apply the retention of topic "+recreatedTopic, func() error {
		res, err := t.ApplyRetention(ctx)
		m.r.retained.Add(int64(res.Partitions))
		return err
	})
}

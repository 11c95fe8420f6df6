package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

const (
	// stallTimeout is how long a round waits without progress for a target that responds otherwise.
	stallTimeout = 30 * time.Second
	// pingInterval is the time between checks of the target, while a round waits.
	pingInterval = 5 * time.Second
)

var (
	errStalled  = errors.New("records were not acknowledged in time")
	errExpiring = errors.New("records in flight are about to exceed the topic's retention")
)

// producer writes to the target. It lasts through outages, so that the target recognizes the batches that it resends.
type producer struct {
	*client
	target *cluster
	// The transactional id and the group of the checkpoints. Both are empty without transactions.
	id, group string

	mu       sync.Mutex
	topics   map[string]*topic // as they were when the producer first knew them
	quotaEnd time.Time         // when the last throttle time ends

	loaded map[string]bool // kgo has the topic's partitions
	open   bool            // a transaction has begun
	window window          // of its checkpoints
}

// newProducer returns a producer, which the caller must close. With exactly-once it fences its predecessor, which
// ends that producer's transaction. A positive timeout replaces that of the target's options.
func newProducer(ctx context.Context, target *cluster, cfg *Config, timeout time.Duration) (_ *producer, err error) {
	p := &producer{target: target, topics: make(map[string]*topic), loaded: make(map[string]bool), window: newWindow(commitBytesMax)}
	options := []kgo.Opt{
		// A failed batch also fails the buffered ones behind it. All must be buffered by then, or later records would overtake it.
		kgo.ManualFlushing(),
		kgo.MaxBufferedRecords(2 * roundEntriesMax),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchMaxBytesFn(p.batchBytes),
		kgo.WithHooks(p),
	}
	if timeout > 0 {
		options = append(options, kgo.TransactionTimeout(timeout))
	}
	if cfg.ExactlyOnce {
		p.id, p.group = mirrorstate.SourcePrefix+cfg.Name, mirrorstate.TargetPrefix+cfg.Name
		options = append(options, kgo.TransactionalID(p.id))
	}
	p.client, err = target.newClient(options...)
	if err != nil {
		return nil, err
	}
	if err := p.check(ctx); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

var _ kgo.HookBrokerThrottle = (*producer)(nil)

// OnBrokerThrottle implements kgo.HookBrokerThrottle. A broker acknowledges at once, and delays the next request (KIP-219).
func (p *producer) OnBrokerThrottle(_ kgo.BrokerMetadata, d time.Duration, afterResponse bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if afterResponse && d > time.Until(p.quotaEnd) {
		p.quotaEnd = time.Now().Add(d)
	}
}

// throttledAfter returns for how long after t a quota delays requests. p may be nil.
func (p *producer) throttledAfter(t time.Time) time.Duration {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.quotaEnd.Sub(t), 0)
}

// check returns an error if the producer has no valid id.
func (p *producer) check(ctx context.Context) error {
	return p.bounded(ctx, func(ctx context.Context) error {
		if _, _, err := p.ProducerID(ctx); err != nil {
			return fmt.Errorf("InitProducerId: %w", err)
		}
		return nil
	})
}

// learn notes a target topic. It returns false if the topic has changed in a way that kgo has cached.
func (p *producer) learn(t *topic) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := cmp.Or(p.topics[t.name], t)
	p.topics[t.name] = was
	return was.id == t.id && was.partitions() == t.partitions() && was.batchBytes() == t.batchBytes()
}

// keepsAskingFor reports whether kgo has used a topic that is now missing or denied. It would then request metadata
// several times a second.
func (p *producer) keepsAskingFor(t *topic) bool {
	_, isUsed := p.loaded[t.name]
	return isUsed && t.id == "" && isAny(t.err, kerr.UnknownTopicOrPartition, kerr.TopicAuthorizationFailed)
}

func (p *producer) batchBytes(name string) int32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.topics[name], new(topic)).batchBytes()
}

// send produces a round, and returns once each entry has its result. It waits as long as the target is unreachable,
// up to the round's deadline, and reports that. After an error, the producer is closed.
func (p *producer) send(ctx context.Context, r *round, report func(error)) (err error) {
	if !r.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, r.deadline, errExpiring)
		defer cancel()
	}
	if p.group != "" && !p.open {
		err, p.open = p.BeginTransaction(), true
	}
	unloaded := make(map[string]bool)
	r.pending.Add(r.sent)
	last := ""
	for _, e := range r.entries {
		switch {
		case !e.send:
		case err != nil:
			e.promise(nil, err)
		default:
			if topic := e.record.Topic; topic != last && !p.loaded[topic] {
				unloaded[topic] = true
			}
			last = e.record.Topic
			p.Produce(context.Background(), &e.record, e.promise)
		}
	}
	if err == nil {
		ctx, cancel := context.WithCancelCause(ctx)
		var watching sync.WaitGroup
		watching.Go(func() { cancel(p.watch(ctx, slowestTime(r.wireBytes()), report)) })
		p.awaitTopics(ctx, unloaded)
		if p.Flush(ctx) != nil {
			err = context.Cause(ctx)
		}
		cancel(nil)
		watching.Wait()
	}
	if err != nil {
		p.Close() // fails the remaining records
	}
	r.pending.Wait()
	return err
}

// awaitTopics waits until kgo has assigned the buffered records of new topics to their partitions, or failed them.
// A flush during that assignment could break their order, and EndTransaction could miss them.
func (p *producer) awaitTopics(ctx context.Context, topics map[string]bool) {
	pause := base.NewBackoff(base.SystemClock{}, time.Millisecond, retryMin)
	for topic := range topics {
		for {
			leader, _, err := p.PartitionLeader(topic, 0)
			p.loaded[topic] = leader >= 0
			if leader >= 0 || err != nil || p.BufferedProduceRecords() == 0 || pause.Wait(ctx, nil) != nil {
				break
			}
		}
	}
}

// watch returns errStalled once the target has been reachable for stallTimeout without progress, or nil when ctx ends. A
// request that may be on its way counts as progress for up to sendTime.
func (p *producer) watch(ctx context.Context, sendTime time.Duration, report func(error)) error {
	left, began := p.BufferedProduceRecords(), time.Now()
	for progressed, pinged := began, false; time.Since(progressed) < stallTimeout; pinged = true {
		select {
		case <-time.After(pingInterval):
		case <-ctx.Done():
			if pinged {
				report(nil)
			}
			return nil
		}
		recovered, err := p.ping(ctx)
		if err != nil && ctx.Err() == nil {
			report(fmt.Errorf("target: %w", err))
		}
		if now, buffered := time.Now(), p.BufferedProduceRecords(); err != nil || recovered || buffered < left {
			left, began, progressed = buffered, now, now
		} else if now.Sub(began) < sendTime && p.target.link.isSending() || p.throttledAfter(now) > pingInterval {
			progressed = now
		}
	}
	report(nil)
	return errStalled
}

// ping checks that the target responds. recovered means that an outage has ended meanwhile: kgo tries one broker after
// another, each behind the dials of other requests, so a ping can outlast an outage without failing. One silent broker
// makes a ping slow too, but also the next one.
func (p *producer) ping(ctx context.Context) (recovered bool, _ error) {
	for attempt := range 2 {
		began := time.Now()
		if err := p.bounded(ctx, p.target.admin.Ping); err != nil {
			return false, err
		}
		if time.Since(began) < silenceTimeout {
			return attempt > 0, nil
		}
	}
	return false, nil
}

// end ends the open transaction, if any. A commit includes the checkpoints of cursors. After an error the outcome is
// unknown, and only a new producer can learn it.
func (p *producer) end(ctx context.Context, commit bool, cursors []*cursor) error {
	if !p.open {
		return nil
	}
	p.open = false
	if commit {
		if err := p.addCheckpoints(ctx, cursors); err != nil {
			return fmt.Errorf("group %q: %w", p.group, err)
		}
	}
	return p.bounded(ctx, func(ctx context.Context) error {
		if err := p.EndTransaction(ctx, kgo.TransactionEndTry(commit)); err != nil {
			return fmt.Errorf("EndTxn: %w", err)
		}
		return nil
	})
}

// addCheckpoints adds the checkpoints of cursors to the transaction. An offset needs a partition of the target topic,
// so each one has the checkpoints of all source partitions with the same number modulo the target's count.
func (p *producer) addCheckpoints(ctx context.Context, cursors []*cursor) error {
	for _, cur := range cursors {
		cur.stored = cur.ahead // a failure ends the producer, and the next one reads them again
		cur.stored.Step = cur.ahead.Next - cur.state.Next
	}
	offsets := make(map[base.TopicPartition]commit)
	for _, cur := range cursors {
		target := cur.route.target
		tp := target.partition(cur.Partition % target.partitions())
		if _, ok := offsets[tp]; ok {
			continue
		}
		var shared []mirrorstate.Checkpoint
		for n := int(tp.Partition); n < len(cur.route.cursors); n += len(target.leaders) {
			if stored := cur.route.cursors[n].stored; stored.Source != "" {
				shared = append(shared, stored)
			}
		}
		metadata, err := mirrorstate.EncodeCheckpoints(shared)
		if err != nil {
			return err
		}
		one := commit{metadata: metadata}
		if cur.stored.To == tp.Partition {
			one.offset = cur.stored.End // only tools read it
		}
		offsets[tp] = one
	}
	for part := range splitCommits(p.group, offsets, &p.window) {
		if err := retryWhile(ctx, func() error { return p.commitOffsets(ctx, part) }, kerr.ConcurrentTransactions, kerr.CoordinatorLoadInProgress,
			kerr.CoordinatorNotAvailable, kerr.NotCoordinator); err != nil {
			return err
		}
	}
	return nil
}

func (p *producer) commitOffsets(ctx context.Context, offsets map[base.TopicPartition]commit) error {
	id, epoch, err := p.ProducerID(ctx)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch = p.id, p.group, id, epoch
	byTopic := make(map[string][]kmsg.TxnOffsetCommitRequestTopicPartition)
	for tp, o := range offsets {
		one := kmsg.NewTxnOffsetCommitRequestTopicPartition()
		one.Partition, one.Offset, one.Metadata = tp.Partition, o.offset, &o.metadata
		byTopic[tp.Topic] = append(byTopic[tp.Topic], one)
	}
	for name, partitions := range byTopic {
		req.Topics = append(req.Topics, kmsg.TxnOffsetCommitRequestTopic{Topic: name, Partitions: partitions})
	}
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.Group, add.ProducerID, add.ProducerEpoch = req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch
	added, err := request[*kmsg.AddOffsetsToTxnResponse](ctx, p.client, add)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(added.ErrorCode); err != nil {
		return err
	}
	resp, err := request[*kmsg.TxnOffsetCommitResponse](ctx, p.client, req)
	if err != nil || len(resp.Topics) == 0 {
		return cmp.Or(err, adminclient.ErrNoResult)
	}
	for _, t := range resp.Topics {
		for _, one := range t.Partitions {
			if err := kerr.ErrorForCode(one.ErrorCode); err != nil {
				return &checkpointError{t.Topic, err}
			}
		}
	}
	return nil
}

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

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/mirrorstate"
)

const (
	// stallTimeout is how long a round waits for a target that responds otherwise. Its largest record adds the time
	// that it takes at slowestBytesPerSecond.
	stallTimeout          = 30 * time.Second
	slowestBytesPerSecond = 4 << 10
	// pingInterval is the time between checks of the target, while a round waits.
	pingInterval = 5 * time.Second
)

var errStalled = errors.New("records were not acknowledged in time")

// producer writes to the target. It lasts through outages, so that the target recognizes the batches that it resends.
type producer struct {
	*client
	target *cluster
	// The transactional id and the group of the checkpoints. Both are empty without transactions.
	id, group string

	mu     sync.Mutex
	topics map[string]*topic // as they were when the producer first knew them

	loaded map[string]bool // kgo has the topic's partitions
	open   bool            // a transaction has begun
}

// newProducer returns a producer, which the caller must close. With exactly-once it fences its predecessor, which
// ends that producer's transaction.
func newProducer(ctx context.Context, target *cluster, cfg *Config) (_ *producer, err error) {
	p := &producer{target: target, topics: make(map[string]*topic), loaded: make(map[string]bool)}
	options := []kgo.Opt{
		// A failed batch also fails the buffered ones behind it. All must be buffered by then, or later records would overtake it.
		kgo.ManualFlushing(),
		kgo.MaxBufferedRecords(2 * roundEntriesMax),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchMaxBytesFn(p.batchBytes),
	}
	if cfg.ExactlyOnce {
		p.id, p.group = mirrorstate.SourcePrefix+cfg.Name, mirrorstate.TargetPrefix+cfg.Name
		options = append(options, kgo.TransactionalID(p.id))
	}
	if p.client, err = target.newClient(options...); err != nil {
		return nil, err
	}
	if err := p.check(ctx); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// check returns an error if the producer has no valid id.
func (p *producer) check(ctx context.Context) error {
	return bounded(ctx, func(ctx context.Context) error {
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

func (p *producer) batchBytes(name string) int32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.topics[name], new(topic)).batchBytes()
}

// send produces a round, and returns once each entry has its result. It waits as long as the target is unreachable,
// and reports that. After an error, the producer is closed.
func (p *producer) send(ctx context.Context, r *round, report func(error)) (err error) {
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
		watching.Go(func() {
			cancel(p.watch(ctx, stallTimeout+time.Duration(r.largest/slowestBytesPerSecond)*time.Second, report))
		})
		if p.awaitTopics(ctx, unloaded); p.Flush(ctx) != nil {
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
			if p.loaded[topic] = leader >= 0; leader >= 0 || err != nil || p.BufferedProduceRecords() == 0 || pause.Wait(ctx, nil) != nil {
				break
			}
		}
	}
}

// watch returns errStalled once the target has been reachable for the timeout, or nil when ctx ends.
func (p *producer) watch(ctx context.Context, timeout time.Duration, report func(error)) error {
	for reachable, pinged := time.Now(), false; time.Since(reachable) < timeout; pinged = true {
		select {
		case <-time.After(pingInterval):
		case <-ctx.Done():
			if pinged {
				report(nil)
			}
			return nil
		}
		err := bounded(ctx, p.target.admin.Ping)
		if err != nil && ctx.Err() == nil {
			reachable = time.Now()
			report(fmt.Errorf("target: %w", err))
		}
	}
	report(nil)
	return errStalled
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
	return bounded(ctx, func(ctx context.Context) error {
		if err := p.EndTransaction(ctx, kgo.TransactionEndTry(commit)); err != nil {
			return fmt.Errorf("EndTxn: %w", err)
		}
		return nil
	})
}

// addCheckpoints adds the checkpoints of cursors to the transaction. An offset needs a partition of the target topic,
// so each one has the checkpoints of all source partitions with the same number modulo the target's count.
func (p *producer) addCheckpoints(ctx context.Context, cursors []*cursor) error {
	id, epoch, err := p.ProducerID(ctx)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch = p.id, p.group, id, epoch
	for _, cur := range cursors {
		cur.stored = cur.ahead // a failure ends the producer, and the next one reads them again
		cur.stored.Step = cur.ahead.Next - cur.state.Next
	}
	added := make(map[base.TopicPartition]bool)
	byTopic := make(map[string][]kmsg.TxnOffsetCommitRequestTopicPartition)
	for _, cur := range cursors {
		target := cur.route.target
		tp := target.partition(cur.Partition % target.partitions())
		if added[tp] {
			continue
		}
		added[tp] = true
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
		one := kmsg.NewTxnOffsetCommitRequestTopicPartition()
		if one.Partition, one.Metadata = tp.Partition, &metadata; cur.stored.To == tp.Partition {
			one.Offset = cur.stored.End // only tools read it
		}
		byTopic[tp.Topic] = append(byTopic[tp.Topic], one)
	}
	for name, partitions := range byTopic {
		req.Topics = append(req.Topics, kmsg.TxnOffsetCommitRequestTopic{Topic: name, Partitions: partitions})
	}
	return retryWhile(ctx, func() error { return p.commitOffsets(ctx, req) }, kerr.ConcurrentTransactions, kerr.CoordinatorLoadInProgress,
		kerr.CoordinatorNotAvailable, kerr.NotCoordinator)
}

func (p *producer) commitOffsets(ctx context.Context, req *kmsg.TxnOffsetCommitRequest) error {
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.Group, add.ProducerID, add.ProducerEpoch = req.TransactionalID, req.Group, req.ProducerID, req.ProducerEpoch
	added, err := request[*kmsg.AddOffsetsToTxnResponse](ctx, p, add)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(added.ErrorCode); err != nil {
		return err
	}
	resp, err := request[*kmsg.TxnOffsetCommitResponse](ctx, p, req)
	if err != nil || len(resp.Topics) == 0 {
		return cmp.Or(err, admin.ErrNoResult)
	}
	for _, t := range resp.Topics {
		for _, one := range t.Partitions {
			if err := kerr.ErrorForCode(one.ErrorCode); err != nil {
				return fmt.Errorf("topic %q: %w", t.Topic, err)
			}
		}
	}
	return nil
}

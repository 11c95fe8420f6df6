package kafka

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// firstBatchesMax bounds the entries of a firstBatches. Beyond it, an arbitrary entry is evicted.
	firstBatchesMax = 1024
	// firstBatchRetryMax is how long a failed first batch holds back its successors. The client may never retry it.
	firstBatchRetryMax = 30 * time.Second
)

// firstBatches tracks a connection's batches with sequence 0 that are in flight or will be retried.
//
// A partition accepts any sequence from an unknown producer, whose state may have expired. If the first
// batch fails during an election and the second is stored, every retry of the first is out of order, and
// its records are lost (KAFKA-15591).
type firstBatches struct {
	seed maphash.Seed

	mu      sync.Mutex
	entries map[sequenceKey]firstBatch
}

// sequenceKey is a hash of a partition, a producer ID and its epoch. Unlike a topic name, it has a fixed
// size and does not alias the request frame.
type sequenceKey uint64

type firstBatch struct {
	code   kafkatype.Code // None while the batch is in flight
	failed time.Time
}

func (f *firstBatches) get(key sequenceKey) (b firstBatch, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b, ok = f.entries[key]
	return b, ok
}

func (f *firstBatches) set(key sequenceKey, b firstBatch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.entries == nil {
		f.entries = make(map[sequenceKey]firstBatch)
	}
	if _, ok := f.entries[key]; !ok && len(f.entries) >= firstBatchesMax {
		for other := range f.entries {
			delete(f.entries, other)
			break
		}
	}
	f.entries[key] = b
}

// finish records the result of a first batch.
func (f *firstBatches) finish(key sequenceKey, code kafkatype.Code) {
	if kerr.IsRetriable(kerr.ErrorForCode(int16(code))) {
		f.set(key, firstBatch{code, time.Now()})
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.entries, key)
}

// orderAfterFirst starts to track a producer's first batch, even a rejected one. For a later batch, it waits
// for the result of the first, and returns an error if the batch would overtake it.
func (c *conn) orderAfterFirst(one *produced, version int16, t *kmsg.ProduceRequestTopic, p *kmsg.ProduceRequestTopicPartition) error {
	h, err := recordbatch.ParseHeader(p.Records)
	if err != nil || h.ProducerID < 0 { // prepare rejects an invalid header
		return nil
	}
	if h.IsTransactional() && version >= produceVersionAdds { // the partition requires sequence 0
		return nil
	}
	type sequence struct {
		topic     topicKey
		partition int32
		producer  int64
		epoch     int16
	}
	key := sequenceKey(maphash.Comparable(c.firsts.seed, sequence{topicKey{t.TopicID, t.Topic}, p.Partition, h.ProducerID, h.ProducerEpoch}))
	if h.BaseSequence == 0 {
		if !c.isNode() { // a Log's producers send their first batch alone
			one.first = key
			c.firsts.set(key, firstBatch{})
		}
		return nil
	}
	if _, ok := c.firsts.get(key); !ok || one.append == nil {
		return nil
	}
	if err := c.pipeline.awaitResponses(c.ctx); err != nil {
		return err
	}
	if first, _ := c.firsts.get(key); first.code != kafkatype.None && time.Since(first.failed) < firstBatchRetryMax {
		known, err := one.append.Replica.Producers(c.ctx) // the retry may have used another connection
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(known, func(s kafkatype.ProducerState) bool { return s.ID == h.ProducerID }) {
			return kafkatype.Errorf(first.code, "the first batch of producer %d has failed; retry from sequence 0", h.ProducerID)
		}
	}
	c.firsts.finish(key, kafkatype.None)
	return nil
}

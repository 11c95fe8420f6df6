package produce

import (
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// batch tracks a record batch from its first record to its last callback.
type batch struct {
	producer *Producer
	acc      *accumulator
	topic    *State
	group    *flushGroup
	builder  recordbatch.Builder // empty after sealing
	buffer   *bufpool.Buffer     // holds the records; nil after sealing, unless append.Batch borrows it
	guessed  int64               // the part of Producer.guessed that is for this batch
	since    time.Time           // when the first record was added
	reserved int64               // bytes reserved in the producer's buffer
	due      bool                // to be stored as soon as possible
	deadline time.Time           // delivery deadline; zero until the batch is full or retried

	completions  []completion // for the records that have a Waiter
	calls        int          // number of completions for synchronous calls
	awaited      int          // len(completions) when the batch was taken
	records      int          // set when the batch is taken
	bytes        int          // size after sealing
	hasCallbacks bool

	append      engine.Append
	maybeStored bool // an earlier attempt may have stored the batch, or may still do so
	err         error
}

// seal finishes the batch for the store. The caller holds Producer.order.
func (b *batch) seal(c *recordbatch.Compressor) error {
	p, a := b.producer, b.acc
	codec, level := b.topic.Compression(p.Codec, p.Level)
	buf, err := b.builder.Finish(recordbatch.FinishOptions{
		Codec:         codec,
		Level:         level,
		Compressor:    c,
		ProducerID:    a.id,
		ProducerEpoch: a.epoch,
		BaseSequence:  a.sequence,
	})
	if err != nil {
		return err
	}
	buf, memory := b.handOver(buf)
	x, err := b.topic.ToAppend(buf, a.part, p.Clock, p.Guard)
	if err != nil {
		return err
	}
	a.advance(int32(b.records))
	b.bytes = len(buf)
	x.Memory, x.Timeout, x.AcksAll = memory, p.DeliveryTimeout, p.Acks == AcksAll
	b.append = x
	return nil
}

// metadata returns the result for one record of the batch.
func (b *batch) metadata(c *completion) (Metadata, error) {
	m := Metadata{Topic: b.acc.topic.Name, Partition: b.acc.number, Offset: -1, Timestamp: time.UnixMilli(c.timestamp)}
	if b.err != nil {
		return m, b.producer.publicError(b.acc, b.err)
	}
	if b.producer.Acks != AcksNone {
		m.Offset = b.append.BaseOffset + base.Offset(c.record)
	}
	if h := &b.append.Header; h.TimestampType() == recordbatch.LogAppendTime {
		m.Timestamp = time.UnixMilli(h.MaxTimestamp)
	}
	return m, nil
}

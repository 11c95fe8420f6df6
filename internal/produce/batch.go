package produce

import (
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// batch tracks a record batch from its first record to its last callback.
type batch struct {
	producer *Producer
	acc      *accumulator
	topic    *State
	group    *flushGroup
	builder  *recordbatch.Builder // nil after sealing, unless lent is set
	lent     bool                 // append.Batch uses the builder's buffer until the batch completes
	since    time.Time            // when the first record was added
	reserved int64                // bytes reserved in the producer's buffer
	due      bool                 // to be stored as soon as possible
	deadline time.Time            // delivery deadline; zero until the batch is full or retried

	completions  []completion // for the records that have a Waiter
	calls        int          // number of completions for synchronous calls
	awaited      int          // len(completions) when the batch was taken
	unsealed     int          // number of records, if the batch could not be sealed
	hasCallbacks bool
	acknowledged bool  // the completions have been delivered or queued
	reportedErr  error // error reported to the completions; set once, before they run

	append      engine.Append
	maybeStored bool // an earlier attempt may have stored the batch, or may still do so
	err         error
}

// seal finishes the batch for the store. The builder can then be reused: immediately, or after the
// batch has completed if its buffer is lent. The caller holds Producer.order.
func (b *batch) seal(c *recordbatch.Compressor) error {
	p, a := b.producer, b.acc
	codec, level := b.topic.compression(p.Codec, p.Level)
	n := int32(b.builder.Len())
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
	if b.lent = b.builder.Cap() == 0; b.lent && p.Appender.RetainsBatches() {
		// The store retains the batch, so copy it and let the builder keep its buffer.
		scratch := buf
		buf = append([]byte(nil), scratch...)
		b.builder.Reset(scratch)
		b.lent = false
	}
	x, err := b.topic.toAppend(buf, a.part, p.Clock)
	if err != nil {
		return err
	}
	a.advance(n)
	x.Timeout, x.AcksAll = p.DeliveryTimeout, p.Acks == AcksAll
	b.append = x
	return nil
}

// metadata returns the result for one record of the batch.
func (b *batch) metadata(c *completion) (Metadata, error) {
	m := Metadata{Topic: b.acc.topic.Name, Partition: b.acc.number, Offset: -1, Timestamp: time.UnixMilli(c.timestamp)}
	if b.reportedErr != nil {
		return m, b.producer.publicError(b.acc, b.reportedErr)
	}
	if b.producer.Acks != AcksNone {
		m.Offset = b.append.BaseOffset + base.Offset(c.record)
	}
	if h := &b.append.Header; h.TimestampType() == recordbatch.LogAppendTime {
		m.Timestamp = time.UnixMilli(h.MaxTimestamp)
	}
	return m, nil
}

// records returns the record count. It is valid once sealing has been attempted.
func (b *batch) records() int {
	if b.append.Batch != nil {
		return int(b.append.Header.NumRecords)
	}
	return b.unsealed
}

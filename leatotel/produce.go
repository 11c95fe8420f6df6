package leatotel

import (
	"context"
	"slices"
	"strconv"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/leatlog/leat"
)

// Produce calls p.Produce within a send span, which ends before callback is called. If callback is
// nil, the span ends when the producer accepts the record and does not record the outcome.
//
// If the record's headers already hold a trace context, it is kept, as the conventions require, and
// the span links to it. When forwarding another record's headers, call Inject first.
func (t *Tracer) Produce(ctx context.Context, p *leat.Producer, r leat.Record, callback func(leat.RecordMetadata, error)) {
	span := t.send(ctx, &r)
	if callback == nil {
		p.Produce(ctx, r, nil) // with a nil callback, Flush and Close report failures
		span.End()
		return
	}
	p.Produce(ctx, r, func(m leat.RecordMetadata, err error) {
		endSend(span, m, err)
		callback(m, err)
	})
}

// ProduceSync calls p.ProduceSync with a send span for each record. See Produce.
func (t *Tracer) ProduceSync(ctx context.Context, p *leat.Producer, rs ...leat.Record) ([]leat.RecordMetadata, error) {
	rs = slices.Clone(rs)
	spans := make([]trace.Span, len(rs))
	for i := range rs {
		spans[i] = t.send(ctx, &rs[i])
	}
	results, err := p.ProduceSync(ctx, rs...)
	for i, span := range spans {
		if results == nil || results[i].Offset < 0 { // with AcksNone, the offset is negative and err is nil
			endSend(span, leat.RecordMetadata{Offset: -1}, err)
		} else {
			endSend(span, results[i], nil)
		}
	}
	return results, err
}

// send starts the send span for r and injects the span's context into r's headers.
func (t *Tracer) send(ctx context.Context, r *leat.Record) trace.Span {
	attributes := append(operationAttributes(semconv.MessagingOperationTypeSend, r.Topic), semconv.MessagingMessageBodySize(len(r.Value)))
	if r.Value == nil && r.Key != nil {
		attributes = append(attributes, semconv.KafkaMessageTombstone(true))
	}
	opts := []trace.SpanStartOption{trace.WithAttributes(attributes...)}
	if created := t.creationContext(r); created.IsValid() {
		_, span := t.tracer.Start(ctx, "send "+r.Topic, append(opts, trace.WithSpanKind(trace.SpanKindClient), trace.WithLinks(trace.Link{SpanContext: created}))...)
		return span
	}
	ctx, span := t.tracer.Start(ctx, "send "+r.Topic, append(opts, trace.WithSpanKind(trace.SpanKindProducer))...)
	t.Inject(ctx, r)
	return span
}

// endSend records the outcome of a send and ends its span.
func endSend(span trace.Span, m leat.RecordMetadata, err error) {
	if err != nil {
		fail(span, err)
	} else if m.Offset >= 0 {
		span.SetAttributes(positionAttributes(m.Partition, m.Offset)...)
	}
	span.End()
}

// operationAttributes returns the attributes of an operation. The operation's name is the same as
// its type.
func operationAttributes(operation attribute.KeyValue, topic string) []attribute.KeyValue {
	attributes := []attribute.KeyValue{semconv.MessagingSystemNameKafka, operation, semconv.MessagingOperationName(operation.Value.AsString())}
	if topic != "" {
		attributes = append(attributes, semconv.MessagingDestinationName(topic))
	}
	return attributes
}

// positionAttributes returns the partition and offset attributes of a record.
func positionAttributes(partition int32, offset leat.Offset) []attribute.KeyValue {
	return []attribute.KeyValue{semconv.MessagingDestinationPartitionID(strconv.Itoa(int(partition))), semconv.KafkaOffset(int(offset))}
}

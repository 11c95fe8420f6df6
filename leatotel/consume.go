package leatotel

import (
	"context"
	"errors"
	"time"

	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/leatlog/leat"
)

// A Poller is a *leat.Consumer or a *leat.ConsumerGroup.
type Poller interface {
	Poll(ctx context.Context, max int) ([]leat.Record, error)
}

// Poll calls from.Poll and records a receive span that links to the send spans of the records. The
// span starts with the call, so it includes the time spent waiting for records. No span is recorded
// if the poll fails because ctx is done or from is closed.
func (t *Tracer) Poll(ctx context.Context, from Poller, max int) ([]leat.Record, error) {
	began := time.Now()
	records, err := from.Poll(ctx, max)
	if err != nil && (ctx == nil || ctx.Err() != nil || errors.Is(err, leat.ErrClosed)) {
		return records, err
	}
	topic := ""
	links := make([]trace.Link, 0, len(records))
	for i := range records {
		if created := t.creationContext(&records[i]); created.IsValid() {
			links = append(links, trace.Link{SpanContext: created})
		}
		if i == 0 {
			topic = records[i].Topic
		} else if records[i].Topic != topic {
			topic = "" // more than one topic
		}
	}
	attributes := append(operationAttributes(semconv.MessagingOperationTypeReceive, topic), semconv.MessagingBatchMessageCount(len(records)))
	if g, ok := from.(*leat.ConsumerGroup); ok {
		attributes = append(attributes, semconv.MessagingConsumerGroupName(g.Group()))
	}
	name := "receive"
	if topic != "" {
		name += " " + topic
	}
	_, span := t.tracer.Start(ctx, name, trace.WithTimestamp(began), trace.WithSpanKind(trace.SpanKindClient),
		trace.WithLinks(links...), trace.WithAttributes(attributes...))
	if err != nil {
		fail(span, err)
	}
	span.End()
	return records, err
}

// Process calls fn with a context that carries a process span for r and the producer's baggage, and
// returns fn's error. group is the consumer group that processes the record, or "".
//
// If ctx already has a span, that span is the parent and the producer's span is linked. Otherwise
// the producer's span is the parent.
//
// Process works with records from Poll, Records and Log.Process.
func (t *Tracer) Process(ctx context.Context, group string, r leat.Record, fn func(ctx context.Context) error) error {
	attributes := append(operationAttributes(semconv.MessagingOperationTypeProcess, r.Topic), positionAttributes(r.Partition, r.Offset)...)
	if group != "" {
		attributes = append(attributes, semconv.MessagingConsumerGroupName(group))
	}
	opts := []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(attributes...)}
	if created := t.creationContext(&r); created.IsValid() {
		opts = append(opts, trace.WithLinks(trace.Link{SpanContext: created}))
	}
	around := trace.SpanFromContext(ctx)
	ctx = t.Extract(ctx, r)
	if around.SpanContext().IsValid() {
		ctx = trace.ContextWithSpan(ctx, around)
	}
	ctx, span := t.tracer.Start(ctx, "process "+r.Topic, opts...)
	defer span.End() // also records a panic
	err := fn(ctx)
	if err != nil {
		fail(span, err)
	}
	return err
}

package leatotel_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leatotel"
	"github.com/leatlog/leat/leatprom"
)

// newTracer returns a tracer and a recorder of its ended spans.
func newTracer(t *testing.T) (*leatotel.Tracer, trace.Tracer, *tracetest.SpanRecorder) {
	t.Helper()
	spans := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	t.Cleanup(func() { require.NoError(t, provider.Shutdown(context.Background())) })
	return leatotel.NewTracer(leatotel.WithTracerProvider(provider), nil), provider.Tracer("test"), spans
}

func openLog(t *testing.T) (*leat.Log, *leat.Producer) {
	t.Helper()
	log, err := leat.Open(t.Context(), leat.Config{InMemory: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	for _, topic := range []string{"orders", "invoices"} {
		_, err = log.CreateTopic(t.Context(), topic, leat.TopicConfig{})
		require.NoError(t, err)
	}
	p, err := log.NewProducer()
	require.NoError(t, err)
	return log, p
}

func attributes(span sdktrace.ReadOnlySpan) map[attribute.Key]string {
	m := make(map[attribute.Key]string)
	for _, a := range span.Attributes() {
		m[a.Key] = a.Value.String()
	}
	return m
}

// TestTrace follows an order from a request through two topics.
func TestTrace(t *testing.T) {
	tracer, program, spans := newTracer(t)
	log, p := openLog(t)
	member, err := baggage.NewMember("tenant", "ada")
	require.NoError(t, err)
	bag, err := baggage.New(member)
	require.NoError(t, err)
	ctx, request := program.Start(baggage.ContextWithBaggage(t.Context(), bag), "request")
	_, err = tracer.ProduceSync(ctx, p, leat.Record{Topic: "orders", Value: []byte("two lamps")})
	require.NoError(t, err)
	request.End()

	g, err := log.JoinGroup(t.Context(), "billing", []string{"orders"})
	require.NoError(t, err)
	orders, err := tracer.Poll(t.Context(), g, 0)
	require.NoError(t, err)
	require.Len(t, orders, 1)
	require.NoError(t, tracer.Process(t.Context(), "billing", orders[0], func(ctx context.Context) error {
		require.Equal(t, "ada", baggage.FromContext(ctx).Member("tenant").Value())
		return log.Update(ctx, func(tx *leat.Tx) error {
			invoice := leat.Record{Topic: "invoices", Headers: orders[0].Headers}
			tracer.Inject(ctx, &invoice)
			return tx.Produce(invoice)
		})
	}))
	c, err := log.NewConsumer(leat.Assign("invoices"))
	require.NoError(t, err)
	invoices, err := c.Poll(t.Context(), 0)
	require.NoError(t, err)
	ctx, other := program.Start(t.Context(), "other")
	require.ErrorContains(t, tracer.Process(ctx, "", invoices[0], func(context.Context) error { return errors.New("no paper") }), "no paper")
	other.End()

	ended := spans.Ended()
	var names []string
	for _, s := range ended {
		names = append(names, fmt.Sprint(s.SpanKind(), " ", s.Name()))
	}
	require.Equal(t, []string{"producer send orders", "internal request", "client receive orders",
		"consumer process orders", "consumer process invoices", "internal other"}, names)
	send, receive, process, last := ended[0], ended[2], ended[3], ended[4]
	require.Equal(t, request.SpanContext().SpanID(), send.Parent().SpanID())
	require.Equal(t, map[attribute.Key]string{
		"messaging.system.name": "kafka", "messaging.operation.type": "send", "messaging.operation.name": "send",
		"messaging.destination.name": "orders", "messaging.destination.partition.id": "0", "kafka.offset": "0",
		"messaging.message.body.size": "9",
	}, attributes(send))
	require.Equal(t, map[attribute.Key]string{
		"messaging.system.name": "kafka", "messaging.operation.type": "receive", "messaging.operation.name": "receive",
		"messaging.destination.name": "orders", "messaging.batch.message_count": "1", "messaging.consumer.group.name": "billing",
	}, attributes(receive))
	require.Equal(t, map[attribute.Key]string{
		"messaging.system.name": "kafka", "messaging.operation.type": "process", "messaging.operation.name": "process",
		"messaging.destination.name": "orders", "messaging.destination.partition.id": "0", "kafka.offset": "0",
		"messaging.consumer.group.name": "billing",
	}, attributes(process))
	require.Equal(t, send.SpanContext().SpanID(), process.Parent().SpanID(), "the context had no enclosing span")
	for _, s := range []sdktrace.ReadOnlySpan{receive, process} {
		require.Len(t, s.Links(), 1)
		require.Equal(t, send.SpanContext().SpanID(), s.Links()[0].SpanContext.SpanID())
	}
	require.Equal(t, other.SpanContext().SpanID(), last.Parent().SpanID())
	require.Equal(t, process.SpanContext().SpanID(), last.Links()[0].SpanContext.SpanID(), "Inject set the invoice's trace context")
	require.Equal(t, sdktrace.Status{Code: codes.Error, Description: "no paper"}, last.Status())
	require.NotEmpty(t, attributes(last)["error.type"])
}

// TestProduce covers callbacks, a failure, and a record that already has a trace context.
func TestProduce(t *testing.T) {
	tracer, program, spans := newTracer(t)
	_, p := openLog(t)
	called := make(chan error, 1)
	tracer.Produce(t.Context(), p, leat.Record{Topic: "orders", Key: []byte("a")}, func(_ leat.RecordMetadata, err error) { called <- err })
	require.NoError(t, <-called)
	tracer.Produce(t.Context(), p, leat.Record{Topic: "none"}, func(_ leat.RecordMetadata, err error) { called <- err })
	require.ErrorIs(t, <-called, leat.ErrUnknownTopic)
	tracer.Produce(t.Context(), p, leat.Record{Topic: "none"}, nil)
	require.ErrorIs(t, p.Flush(t.Context()), leat.ErrUnknownTopic)

	ctx, from := program.Start(t.Context(), "elsewhere")
	headers := make([]leat.Header, 1, 10)
	headers[0] = leat.Header{Key: "kind", Value: []byte("gift")}
	r := leat.Record{Topic: "orders", Headers: headers}
	tracer.Inject(ctx, &r)
	require.Empty(t, headers[:2][1].Key, "the caller's slice is not modified")
	require.Len(t, r.Headers, 2)
	results, err := tracer.ProduceSync(t.Context(), p, r, leat.Record{Topic: "none"})
	require.ErrorIs(t, err, leat.ErrUnknownTopic)
	require.Equal(t, leat.Offset(1), results[0].Offset)

	ended := spans.Ended()
	require.Len(t, ended, 5)
	require.Equal(t, "true", attributes(ended[0])["kafka.message.tombstone"])
	for i, want := range []codes.Code{codes.Unset, codes.Error, codes.Unset, codes.Unset, codes.Error} {
		require.Equal(t, want, ended[i].Status().Code, "span %d", i)
	}
	require.Equal(t, trace.SpanKindClient, ended[3].SpanKind())
	require.Equal(t, from.SpanContext().SpanID(), ended[3].Links()[0].SpanContext.SpanID())
}

// TestPoll checks that a canceled Poll records no span, and that records from several topics share
// one span.
func TestPoll(t *testing.T) {
	tracer, _, spans := newTracer(t)
	log, p := openLog(t)
	c, err := log.NewConsumer(leat.Assign("orders"), leat.Assign("invoices"))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = tracer.Poll(ctx, c, 0)
	require.ErrorIs(t, err, context.Canceled)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "orders"}, leat.Record{Topic: "invoices"})
	require.NoError(t, err)
	for n := 0; n < 2; {
		records, err := tracer.Poll(t.Context(), c, 0)
		require.NoError(t, err)
		n += len(records)
	}
	require.NoError(t, c.Close())
	_, err = tracer.Poll(t.Context(), c, 0)
	require.ErrorIs(t, err, leat.ErrClosed)
	for _, s := range spans.Ended() {
		require.Empty(t, s.Links())
		require.Contains(t, []string{"receive", "receive orders", "receive invoices"}, s.Name())
	}
	require.NotEmpty(t, spans.Ended())
}

func TestMetrics(t *testing.T) {
	log, p := openLog(t)
	for range 3 {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "orders"})
		require.NoError(t, err)
	}
	reader := sdkmetric.NewManualReader(sdkmetric.WithProducer(leatotel.NewMetricProducer(log, leatprom.WithPartitionLimit(1))))
	provider := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
	t.Cleanup(func() { require.NoError(t, provider.Shutdown(context.Background())) })
	var got metricdata.ResourceMetrics
	require.NoError(t, reader.Collect(t.Context(), &got))
	metrics := make(map[string]metricdata.Aggregation)
	for _, s := range got.ScopeMetrics {
		for _, m := range s.Metrics {
			require.NotEmpty(t, m.Description, m.Name)
			metrics[m.Name] = m.Data
		}
	}
	produced := metrics["leat_produced_records_total"].(metricdata.Sum[float64])
	require.True(t, produced.IsMonotonic)
	require.InDelta(t, 3, produced.DataPoints[0].Value, 0)
	require.Equal(t, uint64(3), metrics["leat_produce_latency_seconds"].(metricdata.Histogram[float64]).DataPoints[0].Count)
	require.InDelta(t, 1, metrics["leat_partitions_omitted"].(metricdata.Gauge[float64]).DataPoints[0].Value, 0)
}

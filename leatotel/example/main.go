// Example traces an order from the request that created it to its invoice, and reads one of the
// Log's metrics.
//
//	cd leatotel && go run ./example
//
// A real program would send the spans and metrics to an exporter such as OTLP. This example prints
// them, and exits with status 1 if the spans do not form a single trace.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leatotel"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "leatotel:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	log, err := leat.Open(ctx, leat.Config{InMemory: true, AutoCreateTopics: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	out := &printer{}
	spans := sdktrace.NewTracerProvider(sdktrace.WithSyncer(out))
	defer func() { err = errors.Join(err, spans.Shutdown(context.WithoutCancel(ctx))) }()
	reader := metric.NewManualReader(metric.WithProducer(leatotel.NewMetricProducer(log)))
	metrics := metric.NewMeterProvider(metric.WithReader(reader))
	defer func() { err = errors.Join(err, metrics.Shutdown(context.WithoutCancel(ctx))) }()

	tracer := leatotel.NewTracer(leatotel.WithTracerProvider(spans))
	if err := order(ctx, log, tracer, spans); err != nil {
		return err
	}
	if err := bill(ctx, log, tracer); err != nil {
		return err
	}
	if len(out.traces) != 1 {
		return fmt.Errorf("got %d traces, want 1", len(out.traces))
	}
	return printFetched(ctx, reader)
}

// order simulates a server handling a request.
func order(ctx context.Context, log *leat.Log, tracer *leatotel.Tracer, spans *sdktrace.TracerProvider) error {
	ctx, span := spans.Tracer("example").Start(ctx, "POST /orders")
	defer span.End()
	p, err := log.NewProducer()
	if err != nil {
		return err
	}
	_, err = tracer.ProduceSync(ctx, p, leat.Record{Topic: "orders", Key: []byte("ada"), Value: []byte("two lamps")})
	return errors.Join(err, p.Close())
}

// bill creates an invoice for the order.
func bill(ctx context.Context, log *leat.Log, tracer *leatotel.Tracer) error {
	ctx, done := context.WithCancel(ctx)
	defer done()
	err := log.Process(ctx, "billing", []string{"orders"}, func(tx *leat.Tx, order leat.Record) error {
		defer done() // there is only one order
		return tracer.Process(ctx, "billing", order, func(ctx context.Context) error {
			invoice := leat.Record{Topic: "invoices", Key: order.Key, Value: order.Value}
			tracer.Inject(ctx, &invoice) // the invoice's consumer continues the trace
			return tx.Produce(invoice)
		})
	})
	if !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

func printFetched(ctx context.Context, reader metric.Reader) error {
	var read metricdata.ResourceMetrics
	if err := reader.Collect(ctx, &read); err != nil {
		return err
	}
	for _, scope := range read.ScopeMetrics {
		for _, m := range scope.Metrics {
			if sum, ok := m.Data.(metricdata.Sum[float64]); ok && m.Name == "leat_fetched_records_total" {
				fmt.Println(m.Name, sum.DataPoints[0].Value)
				return nil
			}
		}
	}
	return errors.New("leat_fetched_records_total is missing")
}

// printer is an exporter that prints spans and collects their trace IDs.
type printer struct{ traces map[string]bool }

func (p *printer) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	if p.traces == nil {
		p.traces = make(map[string]bool)
	}
	for _, s := range spans {
		p.traces[s.SpanContext().TraceID().String()] = true
		fmt.Printf("%-8s %s\n", s.SpanKind(), s.Name())
	}
	return nil
}

func (p *printer) Shutdown(context.Context) error { return nil }

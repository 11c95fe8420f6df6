package leatotel

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/leatlog/leat"
)

// scope is the instrumentation scope name.
const scope = "github.com/leatlog/leat/leatotel"

// Option configures a Tracer.
type Option func(*Tracer)

// WithTracerProvider sets the provider that creates spans. The default is the global provider; see
// otel.SetTracerProvider.
func WithTracerProvider(p trace.TracerProvider) Option {
	return func(t *Tracer) { t.provider = p }
}

// WithPropagator sets the propagator that writes and reads record headers. The default is the
// propagator passed to otel.SetTextMapPropagator before NewTracer or, if there is none, W3C Trace
// Context and Baggage.
func WithPropagator(p propagation.TextMapPropagator) Option {
	return func(t *Tracer) { t.propagator = p }
}

// Tracer creates spans for producing, receiving and processing records. It is safe for concurrent
// use.
type Tracer struct {
	provider   trace.TracerProvider
	propagator propagation.TextMapPropagator
	tracer     trace.Tracer
}

// NewTracer returns a Tracer. It does not need to be closed.
func NewTracer(opts ...Option) *Tracer {
	t := &Tracer{}
	for _, o := range opts {
		if o != nil {
			o(t)
		}
	}
	if t.provider == nil {
		t.provider = otel.GetTracerProvider()
	}
	if t.propagator == nil {
		t.propagator = otel.GetTextMapPropagator()
		if len(t.propagator.Fields()) == 0 {
			t.propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
		}
	}
	t.tracer = t.provider.Tracer(scope, trace.WithSchemaURL(semconv.SchemaURL))
	return t
}

// Inject writes the trace context of ctx to r's headers, replacing any existing trace context. It
// does not modify the original r.Headers slice.
//
// Produce and ProduceSync inject automatically. Use Inject for records produced in other ways, such
// as leat.Tx.Produce.
func (t *Tracer) Inject(ctx context.Context, r *leat.Record) {
	c := &carrier{headers: r.Headers}
	t.propagator.Inject(ctx, c)
	r.Headers = c.headers
}

// Extract returns ctx with the trace context and baggage found in r's headers, if any. Process
// extracts automatically.
func (t *Tracer) Extract(ctx context.Context, r leat.Record) context.Context {
	return t.propagator.Extract(ctx, &carrier{headers: r.Headers})
}

// creationContext returns the span context in r's headers, or an invalid span context if there is
// none.
func (t *Tracer) creationContext(r *leat.Record) trace.SpanContext {
	if len(r.Headers) == 0 {
		return trace.SpanContext{}
	}
	return trace.SpanContextFromContext(t.Extract(context.Background(), *r))
}

// fail records on span that its operation failed with err.
func fail(span trace.Span, err error) {
	span.SetStatus(codes.Error, err.Error())
	span.SetAttributes(semconv.ErrorType(err))
}

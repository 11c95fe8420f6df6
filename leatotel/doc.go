// Package leatotel provides OpenTelemetry instrumentation for leat. It propagates traces from the
// producer of a record to its consumers, and exports the metrics of a Log.
//
//	tracer := leatotel.NewTracer()
//	_, err := tracer.ProduceSync(ctx, producer, order)
//
//	for r, err := range group.Records(ctx) {
//		...
//		err = tracer.Process(ctx, "billing", r, func(ctx context.Context) error {
//			return bill(ctx, r)
//		})
//		...
//	}
//
// # Spans
//
// Spans follow version 1.45 of the semantic conventions for messaging, which OpenTelemetry may
// still change:
//
//	span           kind      created by               ends when
//	send TOPIC     producer  Produce and ProduceSync  the record is acknowledged
//	receive TOPIC  client    Poll                     records are available
//	process TOPIC  consumer  Process                  the function returns
//
// The context of a send span is stored in the record's headers, as W3C Trace Context unless the
// program sets another propagator. Kafka clients that connect through a listener can therefore take
// part in the trace. As with those clients, messaging.system.name is kafka.
//
// # Metrics
//
// [NewMetricProducer] supplies the metrics of package leatprom, under the same names, to an
// OpenTelemetry SDK reader. No Prometheus server is needed.
package leatotel

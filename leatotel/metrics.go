package leatotel

import (
	"github.com/prometheus/client_golang/prometheus"
	bridge "go.opentelemetry.io/contrib/bridges/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leatprom"
)

// NewMetricProducer returns a producer that supplies the metrics of log to an OpenTelemetry SDK
// reader:
//
//	reader := metric.NewPeriodicReader(exporter, metric.WithProducer(leatotel.NewMetricProducer(log)))
//	provider := metric.NewMeterProvider(metric.WithReader(reader))
//
// The metrics and options are those of leatprom; see docs/reference/metrics.md. The producer does no work
// between collections.
func NewMetricProducer(log *leat.Log, opts ...leatprom.Option) metric.Producer {
	registry := prometheus.NewRegistry()
	registry.MustRegister(leatprom.NewCollector(log, opts...))
	return bridge.NewMetricProducer(bridge.WithGatherer(registry))
}

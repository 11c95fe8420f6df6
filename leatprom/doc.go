// Package leatprom exports the metrics of a Log to Prometheus.
//
//	registry := prometheus.NewRegistry()
//	registry.MustRegister(leatprom.NewCollector(log))
//
// A Collector caches nothing and does no work between scrapes. To distinguish several Logs in one
// program, register each with a label:
//
//	prometheus.WrapRegistererWith(prometheus.Labels{"log": "orders"}, registry).MustRegister(...)
//
// The metrics are listed in docs/reference/metrics.md. The cardinality of per-partition metrics is limited;
// see WithPartitionLimit.
package leatprom

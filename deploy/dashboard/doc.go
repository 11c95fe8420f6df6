// Package dashboard tests leat.json, a Grafana dashboard for the metrics of leatprom. Its queries
// must use existing metrics and return data from a real Prometheus that scrapes nodes under load.
// The package contains only tests.
package dashboard

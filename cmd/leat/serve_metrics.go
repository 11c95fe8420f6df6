package main

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/http/pprof"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leatprom"
)

// startMetrics starts the HTTP server for reg and the probes.
func startMetrics(reg *prometheus.Registry, p *probes, c *serveConfig, t *tls.Config, logger *slog.Logger) (*webServer, error) {
	ln, err := c.tls.listen("--metrics", c.metrics, c.insecure)
	if err != nil {
		return nil, err
	}
	return startWeb(p.serving, "metrics", ln, t, "/metrics", metricsHandler(reg, p, c.pprof, logger), logger), nil
}

// newRegistry returns the metrics of the process, which are served while the Log opens.
func newRegistry() *prometheus.Registry {
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return reg
}

// groupLagMax bounds the groups that have their own lag metric.
const groupLagMax = 1000

// collector returns the metrics of the Log.
func (c *serveConfig) collector(log *leat.Log) prometheus.Collector {
	return leatprom.NewCollector(log, leatprom.WithGroupLag(groupLagMax, nil), leatprom.WithCertificateExpiry(c.tls.certs.expiry))
}

func metricsHandler(reg *prometheus.Registry, p *probes, profiles bool, logger *slog.Logger) http.Handler {
	mux := p.handler()
	mux.Handle("GET /metrics", promhttp.HandlerFor(reg, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelWarn), MaxRequestsInFlight: 4}))
	if profiles {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/pprof"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leatprom"
)

// startMetrics starts the HTTP server for metrics and health checks.
func startMetrics(ctx context.Context, log *leat.Log, c *serveConfig, t *tls.Config, logger *slog.Logger) (*webServer, error) {
	ln, err := c.tls.listen("--metrics", c.metrics, c.insecure)
	if err != nil {
		return nil, err
	}
	return startWeb(ctx, "metrics", ln, t, "/metrics", metricsHandler(log, c.pprof, logger), logger), nil
}

// groupLagMax bounds the groups that have their own lag metric.
const groupLagMax = 1000

func metricsHandler(log *leat.Log, profiles bool, logger *slog.Logger) http.Handler {
	reg := prometheus.NewRegistry()
	reg.MustRegister(leatprom.NewCollector(log, leatprom.WithGroupLag(groupLagMax, nil)), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(reg, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelWarn), MaxRequestsInFlight: 4}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		_, err := log.Topics(r.Context())
		switch {
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case log.Metrics().Storage.Failed:
			http.Error(w, "storage failed: writes are rejected", http.StatusServiceUnavailable)
		default:
			fmt.Fprintln(w, "ok")
		}
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := log.Ready(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	if profiles {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

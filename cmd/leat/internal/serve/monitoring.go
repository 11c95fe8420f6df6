package serve

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leatprom"
)

// startMetrics starts the HTTP server for reg and the probes.
func startMetrics(reg *prometheus.Registry, p *Probes, c *Config, t *tls.Config, logger *slog.Logger) (*WebServer, error) {
	ln, err := c.tls.Listen("--metrics", c.metrics, c.insecure)
	if err != nil {
		return nil, err
	}
	return StartWeb(p.Serving, "metrics", ln, t, "/metrics", metricsHandler(reg, p, c.pprof, logger), logger), nil
}

// NewRegistry returns the metrics of the process, which are served while the Log opens.
func NewRegistry() *prometheus.Registry {
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return reg
}

// groupLagMax bounds the groups that have their own lag metric.
const groupLagMax = 1000

// collector returns the metrics of the Log.
func (c *Config) collector(log *leat.Log) prometheus.Collector {
	return leatprom.NewCollector(log, leatprom.WithGroupLag(groupLagMax, nil), leatprom.WithCertificateExpiry(c.tls.certs.expiry))
}

func ScrapeHandler(reg *prometheus.Registry, logger *slog.Logger) http.Handler {
	return promhttp.HandlerFor(reg, promhttp.HandlerOpts{ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelWarn), MaxRequestsInFlight: 4})
}

func metricsHandler(reg *prometheus.Registry, p *Probes, profiles bool, logger *slog.Logger) http.Handler {
	mux := p.Handler()
	mux.Handle("GET /metrics", ScrapeHandler(reg, logger))
	if profiles {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

// Probes is the health of serve: that of its Log, and whether it accepts clients.
type Probes struct {
	Health    leat.Health
	Serving   context.Context // done when serve begins to stop
	Accepting atomic.Bool     // set when clients can connect
}

var (
	errStarting = errors.New("starting: opening the listeners")
	errStopping = errors.New("shutting down")
)

// ready returns why the server is not ready, or nil.
func (p *Probes) ready(ctx context.Context) error {
	switch {
	case p.Serving.Err() != nil:
		return errStopping
	case !p.Accepting.Load():
		// Supervisors show the text as the state of the service, which starts with "starting".
		why := cmp.Or(p.Health.Ready(ctx), errStarting)
		return errors.New(strings.TrimPrefix(why.Error(), leat.ErrNotReady.Error()+": "))
	}
	return p.Health.Ready(ctx)
}

// Handler returns a mux with /healthz and /readyz.
func (p *Probes) Handler() *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", &p.Health)
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := p.ready(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n")) // fails only if the client has left
	})
	return mux
}

// start serves the probes on addr. It never uses TLS and accepts any address: a kubelet has no
// client certificate, and the responses reveal only the state of the node.
func (p *Probes) start(addr string, logger *slog.Logger) (*WebServer, error) {
	at, err := resolveProbes(addr)
	if err != nil {
		return nil, err
	}
	ln, err := bind("--probes", at)
	if err != nil {
		return nil, err
	}
	return StartWeb(p.Serving, "probes", ln, nil, "/readyz", p.Handler(), logger), nil
}

func resolveProbes(addr string) (*net.TCPAddr, error) {
	return new(TLS).resolve("--probes", addr, true)
}

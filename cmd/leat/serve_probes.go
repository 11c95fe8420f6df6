package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/leatlog/leat"
)

// probes is the health of serve: that of its Log, and whether it accepts clients.
type probes struct {
	health    leat.Health
	serving   context.Context // done when serve begins to stop
	accepting atomic.Bool     // set when clients can connect
}

var (
	errStarting = errors.New("starting; a cluster node also waits for the other nodes")
	errStopping = errors.New("shutting down")
)

// ready returns why the server is not ready, or nil.
func (p *probes) ready(ctx context.Context) error {
	switch {
	case p.serving.Err() != nil:
		return errStopping
	case !p.accepting.Load():
		return errStarting
	}
	return p.health.Ready(ctx)
}

// handler returns a mux with /healthz and /readyz.
func (p *probes) handler() *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", &p.health)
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
func (p *probes) start(addr string, logger *slog.Logger) (*webServer, error) {
	at, err := resolveProbes(addr)
	if err != nil {
		return nil, err
	}
	ln, err := bind("--probes", at)
	if err != nil {
		return nil, err
	}
	return startWeb(p.serving, "probes", ln, nil, "/readyz", p.handler(), logger), nil
}

func resolveProbes(addr string) (*net.TCPAddr, error) {
	return new(serveTLS).resolve("--probes", addr, true)
}

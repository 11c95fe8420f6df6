//go:build unix

package lifecycle

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat"
)

// drainTime is longer than in the manual, so that the test does not depend on the machine's speed.
const drainTime = time.Minute

// serveShared runs the service until ctx ends. Other processes share ln.
func serveShared(ctx context.Context, ln net.Listener, cfg leat.Config, routes func(*leat.Log) http.Handler) error {
	cfg.WaitForLock = true
	l, err := leat.Open(ctx, cfg) // meanwhile the old process accepts all connections
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	handler := routes(l)
	var conns atomic.Int64
	server := &http.Server{
		ReadHeaderTimeout: 10 * time.Second,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if ctx.Err() != nil {
				w.Header().Set("Connection", "close") // the client's next request goes to the new process
			}
			handler.ServeHTTP(w, r)
		}),
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				conns.Add(1)
			case http.StateClosed, http.StateHijacked:
				conns.Add(-1)
			}
		},
	}
	defer context.AfterFunc(ctx, func() { ln.Close() })()
	if err = server.Serve(ln); ctx.Err() != nil {
		err = nil
	}
	// Shutdown drops the requests that it has not read yet, so let busy connections end first.
	for began := time.Now(); conns.Load() > 0 && time.Since(began) < drainTime; {
		time.Sleep(time.Millisecond)
	}
	finishing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return errors.Join(err, server.Shutdown(finishing), l.Close())
}

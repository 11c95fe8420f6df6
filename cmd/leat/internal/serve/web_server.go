package serve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"
)

// WebServer is an HTTP server.
type WebServer struct {
	Url    string
	server *http.Server
	Ended  context.Context // done when the server has stopped, for any reason
	err    error           // why it stopped; valid once ended is done
}

// StartWeb serves handler until close is called. path completes the reported URL. t, if not nil, is
// used only on non-loopback addresses.
func StartWeb(ctx context.Context, name string, ln net.Listener, t *tls.Config, path string, handler http.Handler, logger *slog.Logger) *WebServer {
	s := &WebServer{Url: "http://" + ln.Addr().String() + path}
	if tcp, ok := ln.Addr().(*net.TCPAddr); t != nil && (!ok || !tcp.IP.IsLoopback()) {
		ln = tls.NewListener(ln, t.Clone())
		s.Url = "https://" + ln.Addr().String() + path
	}
	s.server = &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
	ended, end := context.WithCancel(context.WithoutCancel(ctx))
	s.Ended = ended
	go func() { // close waits for it
		defer end()
		if err := s.server.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			s.err = fmt.Errorf("%s server: %w", name, err)
		}
	}()
	return s
}

// Close shuts the server down, and waits up to closeGrace for in-flight responses.
func (s *WebServer) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeGrace)
	defer cancel()
	err := s.server.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = s.server.Close() // for example, a profile is still running
	}
	<-s.Ended.Done()
	return errors.Join(err, s.err)
}

package console

import (
	"context"
	"net/http"
	"sync"
	"weak"
)

// shutdowns ends streams when their http.Server shuts down. Shutdown cancels no request, so it would wait for as long
// as a live view is open.
type shutdowns struct {
	servers sync.Map // from weak.Pointer[http.Server] to a context that its Shutdown cancels
}

// of returns a context that ends when the server of r shuts down. A server cannot unregister a function, so it gets
// only one.
func (s *shutdowns) of(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return context.Background()
	}
	ctx, cancel := context.WithCancel(context.Background())
	if known, ok := s.servers.LoadOrStore(weak.Make(server), ctx); ok {
		cancel()
		return known.(context.Context)
	}
	server.RegisterOnShutdown(cancel)
	for key := range s.servers.Range {
		if key.(weak.Pointer[http.Server]).Value() == nil {
			s.servers.Delete(key)
		}
	}
	return ctx
}

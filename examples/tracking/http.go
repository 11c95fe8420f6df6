package main

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"log/slog"
	"net/http"
	"unicode/utf8"
)

const (
	maxBodyBytes = 4 << 10
	maxCents     = 1_000_000_000 // keeps the totals from overflowing
)

var errBadCommand = errors.New("a command needs an Idempotency-Key header, and a JSON body of at most 4 KiB with Cents from 0 to 1,000,000,000")

func (s *shop) handler() http.Handler {
	const order = "/customers/{customer}/orders/{order}"
	mux := http.NewServeMux()
	mux.Handle("POST "+order, endpoint(s.command))
	mux.Handle("GET "+order, endpoint(func(r *http.Request) (any, error) {
		return s.history(r.Context(), orderKey(r))
	}))
	mux.HandleFunc("GET "+order+"/live", servePage)
	mux.HandleFunc("GET "+order+"/events", s.serveEvents)
	mux.Handle("GET /totals", endpoint(func(r *http.Request) (any, error) {
		return s.dailyTotals(r.Context())
	}))
	mux.Handle("DELETE /customers/{customer}", endpoint(func(r *http.Request) (any, error) {
		return "erased", s.erase(r.Context(), r.PathValue("customer"))
	}))
	return http.NewCrossOriginProtection().Handler(mux)
}

func orderKey(r *http.Request) OrderKey {
	return OrderKey{r.PathValue("customer"), r.PathValue("order")}
}

func (s *shop) command(r *http.Request) (any, error) {
	var change Change
	err := json.UnmarshalRead(http.MaxBytesReader(nil, r.Body, maxBodyBytes), &change)
	change.IdempotencyKey = r.Header.Get("Idempotency-Key")
	validKey := change.IdempotencyKey != "" && utf8.ValidString(change.IdempotencyKey)
	validCents := 0 <= change.Cents && change.Cents <= maxCents
	if err != nil || !validKey || !validCents {
		return nil, errBadCommand
	}
	version, err := s.apply(r.Context(), orderKey(r), change)
	return map[string]int64{"Version": version}, err
}

// endpoint responds with its result as JSON.
type endpoint func(*http.Request) (any, error)

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	result, err := e(r)
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "application/json")
		_ = json.MarshalEncode(jsontext.NewEncoder(w), result) // fails only if the client has left
	case errors.Is(err, errBadCommand):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, errNoOrder):
		http.Error(w, err.Error(), http.StatusNotFound)
	case errors.Is(err, errOutOfOrder), errors.Is(err, errKeyReused):
		http.Error(w, err.Error(), http.StatusConflict)
	default:
		logFailure(r, err)
		http.Error(w, "the request failed; repeat it", http.StatusInternalServerError)
	}
}

// logFailure logs the route and not the path, which names a customer.
func logFailure(r *http.Request, err error) {
	if r.Context().Err() == nil {
		slog.Error("request failed", "route", r.Pattern, "error", err)
	}
}

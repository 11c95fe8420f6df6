package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/leattest"
)

// serveTLSLog serves a Log with TLS.
func serveTLSLog(t testing.TB, certFile, keyFile string) (addr string) {
	t.Helper()
	config, err := (&serve.TLS{Cert: certFile, Key: keyFile}).Load()
	require.NoError(t, err)
	return leattest.ServeKafka(t, newLog(t), leat.WithKafkaTLS(config))
}

// newLog opens an in-memory Log. Goroutine leaks are checked once for the package, because tests
// run in parallel.
func newLog(t testing.TB) *leat.Log {
	t.Helper()
	log, err := leat.Open(t.Context(), leat.Config{InMemory: true, Groups: leat.GroupsConfig{InitialRebalanceDelay: leat.AtOnce}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	return log
}

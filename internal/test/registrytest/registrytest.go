// Package registrytest has records that Confluent's Python serializers wrote, and serves their schemas as a schema
// registry does. testdata/generate.py creates both.
package registrytest

import (
	_ "embed"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
)

//go:embed testdata/generated.json
var generated []byte

type fixtures struct {
	Records   map[string][]byte
	Responses map[string]json.RawMessage // by request URI
}

func load(t testing.TB) (f fixtures) {
	if err := json.Unmarshal(generated, &f); err != nil {
		t.Fatal(err)
	}
	return f
}

// Records returns the serialized keys and values by name.
func Records(t testing.TB) map[string][]byte { return load(t).Records }

// Handler serves the schemas.
func Handler(t testing.TB) http.Handler {
	responses := load(t).Responses
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, ok := responses[r.URL.RequestURI()]
		if !ok {
			http.NotFound(w, r)
			return
		}
		_, _ = w.Write(body) // the client reports a failure
	})
}

// Start serves the schemas on a loopback port until the test ends.
func Start(t testing.TB) *httptest.Server {
	s := httptest.NewServer(Handler(t))
	t.Cleanup(s.Close)
	return s
}

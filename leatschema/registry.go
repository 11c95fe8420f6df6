package leatschema

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	defaultTimeout = 5 * time.Second
	// payloadBytesMax, depthMax and jsonBytesMax bound the work for one Avro or Protobuf payload.
	payloadBytesMax = 1 << 20
	depthMax        = 100
	jsonBytesMax    = 8 << 20
	// Payloads above largeBytes are decoded one at a time, because Protobuf can take 250 times their size.
	largeBytes = 64 << 10
)

var (
	errTooDeep  = fmt.Errorf("nested deeper than %d levels", depthMax)
	errTooLarge = fmt.Errorf("its JSON would be larger than %d MiB", jsonBytesMax>>20)
)

// Registry is a client of a schema registry, with a cache. It is safe for concurrent use.
type Registry struct {
	client client
	cache  *cache
	large  chan struct{} // held while a large payload is decoded
}

// Option configures a [Registry] in [Open].
type Option func(*Registry)

// WithBasicAuth sets the credentials, and overrides those in the URL.
func WithBasicAuth(user, password string) Option {
	return func(r *Registry) { r.client.user = url.UserPassword(user, password) }
}

// WithTLS configures https connections. By default the system's certificate authorities are trusted.
func WithTLS(config *tls.Config) Option {
	return func(r *Registry) { r.client.transport.TLSClientConfig = config.Clone() }
}

// WithTimeout bounds the lookup of one schema with its references. It must be positive; the default is 5 s.
func WithTimeout(d time.Duration) Option { return func(r *Registry) { r.client.timeout = d } }

// Open returns a client of the registry at http[s]://[user:password@]host[:port][/path]. It does not connect, and
// fails only for an invalid URL or option. HTTPS_PROXY, HTTP_PROXY and NO_PROXY apply, and redirects are not
// followed. Errors never contain credentials.
func Open(rawURL string, opts ...Option) (*Registry, error) {
	u, err := url.Parse(rawURL)
	// The parser's error quotes the URL. An @ after the host ends a password that was not escaped.
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || strings.ContainsAny(rawURL, "?#") || strings.Contains(u.Path, "@") {
		return nil, errors.New("schema registry URL must have the form http[s]://[user:password@]host[:port][/path], with special characters percent-encoded")
	}
	r := &Registry{large: make(chan struct{}, 1), client: client{user: u.User, timeout: defaultTimeout, transport: &http.Transport{Proxy: http.ProxyFromEnvironment, IdleConnTimeout: time.Minute}}}
	u.User = nil
	r.client.base = strings.TrimRight(u.String(), "/")
	for _, o := range opts {
		if o != nil {
			o(r)
		}
	}
	if r.client.timeout <= 0 {
		return nil, fmt.Errorf("schema registry timeout %v must be positive", r.client.timeout)
	}
	r.cache = newCache(r.load)
	return r, nil
}

// Decode returns the JSON of a payload, which is what follows the zero byte and the schema id in a key or value.
// It blocks while a schema that is not cached is looked up, and payloads above 64 KiB wait for each other. The
// result may alias the payload.
func (r *Registry) Decode(ctx context.Context, id int32, payload []byte) ([]byte, error) {
	decode, err := r.cache.get(ctx, id)
	if err != nil {
		return nil, err
	}
	if len(payload) > largeBytes {
		select {
		case r.large <- struct{}{}:
			defer func() { <-r.large }()
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return decode(payload)
}

// Close closes idle connections. It is idempotent.
func (r *Registry) Close() { r.client.transport.CloseIdleConnections() }

// decodeFunc converts a payload of one schema to JSON. It is safe for concurrent use.
type decodeFunc func(payload []byte) ([]byte, error)

// load fetches and compiles a schema, and returns the size of its text.
func (r *Registry) load(ctx context.Context, id int32) (_ decodeFunc, size int, err error) {
	lookup, cancel := context.WithTimeoutCause(ctx, r.client.timeout, fmt.Errorf("no response within %v", r.client.timeout))
	defer cancel()
	s, err := r.client.fetch(lookup, id, asText)
	if err != nil {
		return nil, 0, err
	}
	var decode decodeFunc
	format := "Avro"
	switch s.Type {
	case "JSON":
		return decodeJSON, 0, nil
	case "", "AVRO":
		decode, err = compileAvro(s)
	case "PROTOBUF":
		format = "Protobuf"
		decode, err = loadProtobuf(ctx, s, func() (*schema, error) { return r.client.fetch(lookup, id, asDescriptor) })
	default:
		return nil, 0, fmt.Errorf("schema type %.20q is not supported", s.Type)
	}
	if errors.Is(err, errUnavailable) {
		return nil, 0, err
	} else if err != nil {
		return nil, 0, fmt.Errorf("invalid %s schema: %.300s", format, err)
	}
	return func(payload []byte) ([]byte, error) {
		if len(payload) > payloadBytesMax {
			return nil, fmt.Errorf("%s payload is larger than %d MiB", format, payloadBytesMax>>20)
		}
		text, err := decode(payload)
		if err != nil {
			return nil, fmt.Errorf("%s payload: %.300s", format, err)
		}
		return text, nil
	}, s.size, nil
}

func decodeJSON(payload []byte) ([]byte, error) {
	if !json.Valid(payload) {
		return nil, errors.New("JSON payload is invalid")
	}
	return payload, nil
}

package sasl

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base/textfile"
)

const (
	// keySetBytesMax bounds the size of a JWKS, and keysMax the number of keys tried for one token.
	keySetBytesMax = textfile.ConfigBytesMax
	keysMax        = 100
	// refreshIntervalMin is the minimum time between attempts to load the JWKS, no matter how many
	// tokens refer to unknown keys.
	refreshIntervalMin = 10 * time.Second
	// keySetTimeout bounds the time to load the JWKS.
	keySetTimeout = 10 * time.Second
	// Default ages at which the JWKS is reloaded, so that removed keys stop being accepted.
	fileAge = time.Minute
	urlAge  = time.Hour
)

// KeyOptions configures how a JWKS is loaded.
type KeyOptions struct {
	// Refresh is the age at which the JWKS is reloaded. The default is 1 hour for a URL and 1
	// minute for a file.
	Refresh time.Duration
	// TLS is used for a URL. If nil, the system's root CAs are trusted.
	TLS *tls.Config
	// Logger receives warnings about unusable keys and failed refreshes. It may be nil.
	Logger *slog.Logger
}

// keySource caches a JSON Web Key Set (JWKS, RFC 7517) and reloads it when a token refers to an
// unknown key.
type keySource struct {
	from   string
	age    time.Duration
	logger *slog.Logger
	client *http.Client // nil for a file
	now    func() time.Time

	mu      sync.Mutex
	reading chan struct{} // closed when the load in progress ends; nil if there is none
	keys    []jose.JSONWebKey
	skipped []string  // the unusable keys, with causes
	read    time.Time // start of the last successful load, or zero
	tried   time.Time
	failure error // of the last attempt
}

func newKeySource(from string, o KeyOptions) (*keySource, error) {
	if u, err := url.Parse(from); err == nil && u.Scheme == "file" && (u.Host == "" || u.Host == "localhost") {
		from = cmp.Or(u.Path, u.Opaque)
	}
	s := &keySource{from: from, age: cmp.Or(o.Refresh, fileAge), logger: o.Logger, now: time.Now}
	if s.logger == nil {
		s.logger = slog.New(slog.DiscardHandler)
	}
	scheme, _, isURL := strings.Cut(from, "://")
	switch {
	case from == "":
		return nil, errors.New("token verification requires a JSON Web Key Set: specify a file or an https URL")
	case !isURL:
		s.mu.Lock()
		defer s.mu.Unlock()
		s.refresh(context.Background())
		return s, s.failure
	case !strings.EqualFold(scheme, "https"):
		return nil, fmt.Errorf("insecure JWKS location %q: use a file or an https URL", from)
	}
	s.age = cmp.Or(o.Refresh, urlAge)
	// Keep-alives are pointless with one request per hour.
	s.client = &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: o.TLS, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10},
		Timeout:   keySetTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return errors.New("redirects are not followed: configure the target URL")
		},
	}
	return s, nil
}

// find returns the keys that may have signed a token: those with its key ID, or all keys if it has
// no key ID. A caller that finds a cached key does not wait for a reload in progress.
func (s *keySource) find(ctx context.Context, id, algorithm string) ([]jose.JSONWebKey, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys := s.matching(id, algorithm)
	for len(keys) == 0 && s.reading != nil {
		if err := s.await(ctx); err != nil {
			return nil, err
		}
		keys = s.matching(id, algorithm)
	}
	now, pause := s.now(), refreshIntervalMin
	if len(keys) > 0 { // a cached key matches, so avoid blocking repeatedly on a failing reload
		pause = min(fileAge, s.age)
	}
	if s.reading == nil && now.Sub(s.tried) >= pause && (len(keys) == 0 || now.Sub(s.read) >= s.age) {
		s.refresh(ctx)
		keys = s.matching(id, algorithm)
	}
	switch {
	case len(keys) > 0:
		return keys, nil
	case s.failure != nil: // the key may be in the JWKS that failed to load
		return nil, fmt.Errorf("%w: %w", access.ErrUnverified, s.failure)
	}
	return nil, fmt.Errorf("token signing key %q for %s not found in %s", id, algorithm, s.from)
}

func (s *keySource) matching(id, algorithm string) (keys []jose.JSONWebKey) {
	for _, k := range s.keys {
		if (id == "" || k.KeyID == id) && (k.Algorithm == "" || k.Algorithm == algorithm) {
			keys = append(keys, k)
		}
	}
	return keys
}

// await releases the lock and waits for the load in progress.
func (s *keySource) await(ctx context.Context) error {
	reading := s.reading
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case <-reading:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refresh reloads the JWKS, releasing the lock during the load. On error the cached keys are kept.
func (s *keySource) refresh(ctx context.Context) {
	begun := s.now()
	s.reading = make(chan struct{})
	s.mu.Unlock()
	text, err := s.load(ctx)
	s.mu.Lock()
	close(s.reading)
	s.reading = nil
	s.tried = s.now()
	var keys []jose.JSONWebKey
	var skipped []string
	if err == nil {
		keys, skipped, err = parseKeySet(text)
	}
	if err != nil {
		err = fmt.Errorf("cannot load JWKS from %s: %w", s.from, err)
		if s.failure == nil && s.keys != nil {
			s.logger.Warn("kafka: JWKS refresh failed; using cached keys", "err", err)
		}
		s.failure = err
		return
	}
	if s.failure != nil && s.keys != nil {
		s.logger.Info("kafka: JWKS refresh recovered", "from", s.from)
	}
	if len(skipped) > 0 && !slices.Equal(skipped, s.skipped) {
		s.logger.Warn("kafka: JWKS has unusable keys; tokens signed with them are rejected", "from", s.from, "keys", strings.Join(skipped, "; "))
	}
	s.keys, s.skipped, s.read, s.failure = keys, skipped, begun, nil
}

func (s *keySource) load(ctx context.Context) ([]byte, error) {
	if s.client == nil {
		return textfile.Read(s.from, keySetBytesMax)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.from, nil)
	if err != nil {
		return nil, err
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, err
	}
	var text []byte
	err = fmt.Errorf("unexpected HTTP status %s", resp.Status)
	if resp.StatusCode == http.StatusOK {
		text, err = textfile.ReadFrom(resp.Body, "the response", keySetBytesMax)
	}
	return text, errors.Join(err, resp.Body.Close())
}

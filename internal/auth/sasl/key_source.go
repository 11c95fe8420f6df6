package sasl

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/leatlog/leat/internal/auth/access"
)

const (
	// keySetBytesMax bounds a set of keys, and keysMax how many are tried for one token.
	keySetBytesMax = 1 << 20
	keysMax        = 100
	// keySetPause is the least time between two attempts to read a set, however many tokens name
	// keys that it does not have.
	keySetPause = 10 * time.Second
	// keySetTimeout is how long reading it may take.
	keySetTimeout = 10 * time.Second
	// After these a set is read again, so that keys which were taken out of it are forgotten.
	fileAge = time.Minute
	urlAge  = time.Hour
)

// KeyOptions say how a set of keys is read.
type KeyOptions struct {
	// Refresh is the age at which a set is read again. Default 1 hour for a URL, 1 minute for a file.
	Refresh time.Duration
	// TLS is for a URL; nil trusts the machine's authorities.
	TLS *tls.Config
	// Logger receives warnings about unusable keys and failed refreshes; nil is none.
	Logger *slog.Logger
}

// keySource has a JSON Web Key Set (RFC 7517), which is read again when a token names a key that is
// not in it.
type keySource struct {
	from   string
	age    time.Duration
	logger *slog.Logger
	client *http.Client // nil for a file
	now    func() time.Time

	mu      sync.Mutex
	reading chan struct{} // closed when the set was read; nil while nobody reads it
	keys    []jose.JSONWebKey
	skipped []string  // the unusable keys, with causes
	read    time.Time // zero: never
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
		return nil, errors.New("tokens cannot be verified without keys: a file or an https URL with a JSON Web Key Set")
	case !isURL:
		s.mu.Lock()
		defer s.mu.Unlock()
		s.refresh(context.Background())
		return s, s.failure
	case !strings.EqualFold(scheme, "https"):
		return nil, fmt.Errorf("the keys of tokens cannot come from %q: only a file or an https URL is safe", from)
	}
	s.age = cmp.Or(o.Refresh, urlAge)
	// No connection is kept: there is one in an hour.
	s.client = &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: o.TLS, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10},
		Timeout:   keySetTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return errors.New("it leads elsewhere: name the address that it leads to")
		},
	}
	return s, nil
}

// find returns the keys by which a token can be signed: those with its key's id, or all if it names
// none. While somebody reads the set, who finds his keys in the former one does not wait.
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
	now, pause := s.now(), keySetPause
	if len(keys) > 0 { // nobody shall wait for long, again and again, who need not
		pause = min(fileAge, s.age)
	}
	if s.reading == nil && now.Sub(s.tried) >= pause && (len(keys) == 0 || now.Sub(s.read) >= s.age) {
		s.refresh(ctx)
		keys = s.matching(id, algorithm)
	}
	switch {
	case len(keys) > 0:
		return keys, nil
	case s.failure != nil: // the key may be in the set that could not be read
		return nil, fmt.Errorf("%w: %w", access.ErrUnverified, s.failure)
	}
	return nil, fmt.Errorf("the token is signed by key %q for %s, which is not in %s", id, algorithm, s.from)
}

func (s *keySource) matching(id, algorithm string) (keys []jose.JSONWebKey) {
	for _, k := range s.keys {
		if (id == "" || k.KeyID == id) && (k.Algorithm == "" || k.Algorithm == algorithm) {
			keys = append(keys, k)
		}
	}
	return keys
}

// await waits with the lock released until the set was read.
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

// refresh reads the set, with the lock released meanwhile. After an error the former one stays.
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
		err = fmt.Errorf("the keys of tokens cannot be read from %s: %w", s.from, err)
		if s.failure == nil && s.keys != nil {
			s.logger.Warn("kafka: the former keys of tokens are used on", "err", err)
		}
		s.failure = err
		return
	}
	if s.failure != nil && s.keys != nil {
		s.logger.Info("kafka: the keys of tokens can be read again", "from", s.from)
	}
	if len(skipped) > 0 && !slices.Equal(skipped, s.skipped) {
		s.logger.Warn("kafka: JWKS has unusable keys; tokens signed with them are rejected", "from", s.from, "keys", strings.Join(skipped, "; "))
	}
	s.keys, s.skipped, s.read, s.failure = keys, skipped, begun, nil
}

func (s *keySource) load(ctx context.Context) ([]byte, error) {
	if s.client == nil {
		f, err := os.Open(s.from)
		if err != nil {
			return nil, err
		}
		text, err := readBounded(f)
		return text, errors.Join(err, f.Close())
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
	if err = fmt.Errorf("it answers %s", resp.Status); resp.StatusCode == http.StatusOK {
		text, err = readBounded(resp.Body)
	}
	return text, errors.Join(err, resp.Body.Close())
}

func readBounded(r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, keySetBytesMax+1))
	if err == nil && len(text) > keySetBytesMax {
		err = fmt.Errorf("it has more than %d bytes", keySetBytesMax)
	}
	return text, err
}

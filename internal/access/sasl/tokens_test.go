package sasl

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/stretchr/testify/require"
)

// signer signs tokens with its own key.
type signer struct {
	t   testing.TB
	id  string
	key *ecdsa.PrivateKey
}

func newSigner(t testing.TB, id string) *signer {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	return &signer{t, id, key}
}

func (s *signer) sign(claims map[string]any) string {
	s.t.Helper()
	with, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: s.key}, (&jose.SignerOptions{}).WithHeader("kid", s.id))
	require.NoError(s.t, err)
	token, err := jwt.Signed(with).Claims(claims).Serialize()
	require.NoError(s.t, err)
	return token
}

// keySet returns the JSON Web Key Set of the signers.
func keySet(t testing.TB, of ...*signer) []byte {
	t.Helper()
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: []byte("a shared secret"), KeyID: "shared"}}}
	for _, s := range of {
		set.Keys = append(set.Keys, jose.JSONWebKey{Key: s.key.Public(), KeyID: s.id, Use: "sig"})
	}
	text, err := json.Marshal(set)
	require.NoError(t, err)
	return text
}

func TestTokens(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_800_000_000, 0)
	s, other := newSigner(t, "1"), newSigner(t, "1")
	file := filepath.Join(t.TempDir(), "keys.json")
	require.NoError(t, os.WriteFile(file, keySet(t, s), 0o600))
	tokens, err := NewTokens(TokenOptions{Keys: file, Issuer: "us", Audience: "leat"})
	require.NoError(t, err)
	tokens.now = func() time.Time { return now }
	claims := func(changes ...any) map[string]any {
		c := map[string]any{"sub": "alice", "iss": "us", "aud": []string{"x", "leat"}, "iat": now.Unix() - 60, "exp": now.Unix() + 60}
		for i := 0; i < len(changes); i += 2 {
			if c[changes[i].(string)] = changes[i+1]; changes[i+1] == nil {
				delete(c, changes[i].(string))
			}
		}
		return c
	}
	who, err := tokens.Verify(t.Context(), s.sign(claims()))
	require.NoError(t, err)
	require.Equal(t, "alice", who.User)
	require.True(t, now.Add(time.Minute).Equal(who.Expires))
	nameless := newSigner(t, "")
	nameless.key = s.key
	_, err = tokens.Verify(t.Context(), nameless.sign(claims()))
	require.NoError(t, err, "a token that names no key")

	part := func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }
	shared, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: []byte("a shared secret, which everybody could read")}, (&jose.SignerOptions{}).WithHeader("kid", "shared"))
	require.NoError(t, err)
	bySecret, err := jwt.Signed(shared).Claims(claims()).Serialize()
	require.NoError(t, err)
	good := s.sign(claims())
	for name, token := range map[string]string{
		"no exp":            s.sign(claims("exp", nil)),
		"no iat":            s.sign(claims("iat", nil)),
		"no sub":            s.sign(claims("sub", nil)),
		"an empty sub":      s.sign(claims("sub", "")),
		"sub is a number":   s.sign(claims("sub", 5)),
		"a reserved sub":    s.sign(claims("sub", "*")),
		"expired":           s.sign(claims("exp", now.Unix()-31)),
		"of the future":     s.sign(claims("iat", now.Unix()+31)),
		"not yet good":      s.sign(claims("nbf", now.Unix()+31)),
		"another issuer":    s.sign(claims("iss", "them")),
		"no issuer":         s.sign(claims("iss", nil)),
		"another audience":  s.sign(claims("aud", "kafka")),
		"no audience":       s.sign(claims("aud", nil)),
		"another key":       other.sign(claims()),
		"an unknown key":    newSigner(t, "2").sign(claims()),
		"a shared secret":   bySecret,
		"unsigned":          part(`{"alg":"none"}`) + "." + strings.Split(good, ".")[1] + ".",
		"no signature":      strings.Join(strings.Split(good, ".")[:2], ".") + ".",
		"another's payload": strings.Replace(good, strings.Split(good, ".")[1], part(`{"sub":"root"}`), 1),
		"nothing":           "",
		"no token":          "a.b.c",
	} {
		_, err := tokens.Verify(t.Context(), token)
		require.Error(t, err, name)
		if len(token) > 20 {
			require.NotContains(t, err.Error(), token, name)
		}
	}

	named, err := NewTokens(TokenOptions{Keys: file, UserClaim: "email"})
	require.NoError(t, err)
	named.now = tokens.now
	who, err = named.Verify(t.Context(), s.sign(claims("email", "a@b.c", "iss", nil, "aud", nil, "sub", nil)))
	require.NoError(t, err)
	require.Equal(t, "a@b.c", who.User)
}

func TestJWKSLocationValidation(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                      "requires a JSON Web Key Set",
		"http://127.0.0.1/keys": "use a file or an https URL",
		"/does/not/exist":       "no such file",
		t.TempDir():             "directory",
	} {
		_, err := NewTokens(TokenOptions{Keys: text})
		require.ErrorContains(t, err, want, "%q", text)
	}
	for _, bad := range []string{"", "[]", `{"keys":[]}`, `{"keys":[{"kty":"oct","k":"AAAA"}]}`, strings.Repeat(" ", keySetBytesMax) + "{}"} {
		file := filepath.Join(t.TempDir(), "keys.json")
		require.NoError(t, os.WriteFile(file, []byte(bad), 0o600))
		_, err := NewTokens(TokenOptions{Keys: file})
		require.ErrorContains(t, err, file)
	}
}

// An unknown key triggers a rate-limited reload of the JWKS.
func TestJWKSReloadsOnUnknownKey(t *testing.T) {
	t.Parallel()
	first, second := newSigner(t, "1"), newSigner(t, "2")
	var response atomic.Pointer[[]byte] // nil makes the provider fail
	var asked atomic.Int32
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		switch text := response.Load(); {
		case r.URL.Path != "/keys":
			http.Redirect(w, r, "/keys", http.StatusFound)
		case text == nil:
			http.Error(w, "broken", http.StatusInternalServerError)
		default:
			_, _ = w.Write(*text)
		}
	}))
	defer server.Close()
	now := time.Now()
	newTokens := func(path string) *Tokens {
		o := TokenOptions{Keys: server.URL + path}
		o.TLS = server.Client().Transport.(*http.Transport).TLSClientConfig
		tokens, err := NewTokens(o)
		require.NoError(t, err)
		tokens.now = func() time.Time { return now }
		tokens.keys.now = tokens.now
		return tokens
	}
	tokens := newTokens("/keys")
	token := func(s *signer) string {
		return s.sign(map[string]any{"sub": "alice", "iat": now.Unix(), "exp": now.Unix() + 100_000})
	}
	verify := func(s *signer) error {
		_, err := tokens.Verify(t.Context(), token(s))
		return err
	}
	require.ErrorContains(t, verify(first), "500")
	set := keySet(t, first)
	response.Store(&set)
	require.ErrorContains(t, verify(first), "500", "no immediate retry")
	now = now.Add(refreshIntervalMin)
	require.NoError(t, verify(first))
	require.EqualValues(t, 2, asked.Load())

	both := keySet(t, first, second)
	response.Store(&both)
	for range 10 {
		require.ErrorContains(t, verify(second), `"2"`)
	}
	require.EqualValues(t, 2, asked.Load())
	now = now.Add(refreshIntervalMin)
	require.NoError(t, verify(second))
	require.EqualValues(t, 3, asked.Load())

	response.Store(nil) // the provider is down; cached keys stay valid
	now = now.Add(urlAge)
	require.NoError(t, verify(first))
	require.EqualValues(t, 4, asked.Load())
	only := keySet(t, second)
	response.Store(&only)
	now = now.Add(fileAge)
	require.ErrorContains(t, verify(first), `"1"`, "a removed key")
	require.NoError(t, verify(second))

	_, err := newTokens("/moved").Verify(t.Context(), token(first))
	require.ErrorContains(t, err, "redirects are not followed")
}

// Tokens with cached keys are verified while a slow JWKS reload is in progress.
func TestJWKSReloadDoesNotBlockCachedKeys(t *testing.T) {
	t.Parallel()
	first, second := newSigner(t, "1"), newSigner(t, "2")
	asked, response := make(chan struct{}), make(chan []byte)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked <- struct{}{}
		_, _ = w.Write(<-response)
	}))
	defer server.Close()
	now := time.Now()
	o := TokenOptions{Keys: server.URL}
	o.TLS = server.Client().Transport.(*http.Transport).TLSClientConfig
	tokens, err := NewTokens(o)
	require.NoError(t, err)
	tokens.now = func() time.Time { return now }
	tokens.keys.now = tokens.now
	verify := func(s *signer) error {
		_, err := tokens.Verify(t.Context(), s.sign(map[string]any{"sub": "alice", "iat": now.Unix(), "exp": now.Unix() + 100_000}))
		return err
	}
	ended := make(chan error)
	for _, keys := range [][]byte{keySet(t, first), keySet(t, first, second)} {
		for range 2 { // one call reloads, and the other waits for it
			go func() { ended <- verify(second) }()
		}
		<-asked
		if tokens.keys.keys != nil { // not written before the provider responds
			require.NoError(t, verify(first))
		}
		response <- keys
		errs := []error{<-ended, <-ended}
		if errs[0] != nil {
			require.ErrorContains(t, errs[0], `"2"`)
			require.ErrorContains(t, errs[1], `"2"`)
		}
		now = now.Add(refreshIntervalMin)
	}
	require.NoError(t, verify(second))
}

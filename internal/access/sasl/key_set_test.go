package sasl

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/stretchr/testify/require"
)

func keyFile(t testing.TB, text []byte) string {
	file := filepath.Join(t.TempDir(), "the keys.json")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}

func keysOf(t testing.TB, keys ...map[string]any) []byte {
	text, err := json.Marshal(map[string]any{"keys": keys})
	require.NoError(t, err)
	return text
}

func claimsOf(audience any) map[string]any {
	claims := map[string]any{"sub": "alice", "iat": time.Now().Unix(), "exp": time.Now().Unix() + 3600}
	if audience != nil {
		claims["aud"] = audience
	}
	return claims
}

// Tokens are verified with every encoding of a key's numbers and with any optional fields.
func TestKeySetSpellings(t *testing.T) {
	t.Parallel()
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	with, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: rsaKey}, nil)
	require.NoError(t, err)
	rsaToken, err := jwt.Signed(with).Claims(claimsOf(nil)).Serialize()
	require.NoError(t, err)
	ec := newSigner(t, "")
	point, err := ec.key.PublicKey.Bytes()
	require.NoError(t, err)
	ecToken := ec.sign(claimsOf(nil))

	for _, encoding := range []*base64.Encoding{base64.RawURLEncoding, base64.URLEncoding, base64.StdEncoding, base64.RawStdEncoding} {
		for zeros := range 2 { // Java's BigInteger writes a sign byte
			number := func(b []byte) string { return encoding.EncodeToString(append(make([]byte, zeros), b...)) }
			for _, decoration := range []map[string]any{
				{}, {"use": "sig"}, {"use": nil, "alg": nil}, {"alg": "RSA"}, {"key_ops": []string{"verify"}, "issuer": "idp"},
				{"x5c": []string{"bm8gY2VydGlmaWNhdGU="}}, {"x5c": "text"}, {"x5u": "::"},
				{"x5t": base64.URLEncoding.EncodeToString(make([]byte, 20))}, {"x5t": strings.Repeat("AB", 20)}, {"x5t#S256": "short"},
			} {
				for token, key := range map[string]map[string]any{
					rsaToken: {"kty": "RSA", "n": number(rsaKey.N.Bytes()), "e": number([]byte{1, 0, 1})},
					ecToken:  {"kty": "EC", "crv": "P-256", "x": number(point[1:33]), "y": number(point[33:])},
				} {
					maps.Copy(key, decoration)
					tokens, err := NewTokens(TokenOptions{Keys: keyFile(t, keysOf(t, key))})
					require.NoError(t, err, key)
					_, err = tokens.Verify(t.Context(), token)
					require.NoError(t, err, key)
				}
			}
		}
	}
}

func TestKeySetReportsUnusableKeys(t *testing.T) {
	t.Parallel()
	good := map[string]any{"kty": "OKP", "crv": "Ed25519", "x": base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte{9}, 32))}
	for kid, key := range map[string]map[string]any{
		"secret": {"kty": "oct", "k": "AAAA"}, "type": {"kty": "AKP"}, "curve": {"kty": "EC", "crv": "secp256k1", "x": "AA", "y": "AA"},
		"base64": {"kty": "RSA", "n": "?", "e": "AQAB"}, "modulus": {"kty": "RSA", "e": "AQAB"}, "use": {"kty": "RSA", "use": "other"},
	} {
		key["kid"] = kid
		var log bytes.Buffer
		o := TokenOptions{Keys: keyFile(t, keysOf(t, key, good, map[string]any{"kty": "RSA", "use": "enc", "kid": "encryption"}))}
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		_, err := NewTokens(o)
		require.NoError(t, err)
		require.Contains(t, log.String(), `kid \"`+kid+`\"`)
		require.NotContains(t, log.String(), "encryption")
		_, err = NewTokens(TokenOptions{Keys: keyFile(t, keysOf(t, key))})
		require.ErrorContains(t, err, `kid "`+kid+`"`)
	}
}

func TestTokensAudience(t *testing.T) {
	t.Parallel()
	s := newSigner(t, "1")
	file := keyFile(t, keySet(t, s))
	claims := map[string]any{"none": nil, "a": "a", "b": "b", "empty": "", "list": []string{"c", "b"}, "comma": "a,b"}
	for configured, accepted := range map[string]string{"": "none", "a": "a", "a,b": "a b list comma", " c , a,": "a list"} {
		tokens, err := NewTokens(TokenOptions{Keys: "file://" + strings.ReplaceAll(filepath.ToSlash(file), " ", "%20"), Audience: configured})
		require.NoError(t, err)
		for name, audience := range claims {
			_, err := tokens.Verify(t.Context(), s.sign(claimsOf(audience)))
			require.Equal(t, strings.Contains(" "+accepted+" ", " "+name+" "), err == nil, "configured %q, token for %v: %v", configured, audience, err)
		}
	}
}

func TestTokensClockSkewAndRefresh(t *testing.T) {
	t.Parallel()
	s := newSigner(t, "1")
	o := TokenOptions{Keys: keyFile(t, keySet(t, s)), ClockSkew: -1}
	o.Refresh = time.Second
	tokens, err := NewTokens(o)
	require.NoError(t, err)
	now := time.Now()
	tokens.now = func() time.Time { return now }
	tokens.keys.now = tokens.now
	verify := func(left int64) error {
		_, err := tokens.Verify(t.Context(), s.sign(map[string]any{"sub": "alice", "iat": now.Unix() - 60, "exp": now.Unix() + left}))
		return err
	}
	require.NoError(t, verify(2))
	require.ErrorContains(t, verify(-2), "expired")
	require.NoError(t, os.WriteFile(o.Keys, keySet(t, newSigner(t, "2")), 0o600))
	now = now.Add(o.Refresh)
	require.ErrorContains(t, verify(2), "not found in", "a revoked key")
}

func FuzzParseKeySet(f *testing.F) {
	f.Add(keySet(f, newSigner(f, "1")))
	f.Add([]byte(`{"keys":[{"kty":"RSA","n":"AQAB==","e":"AQAB"},{"kty":"OKP","crv":"Ed25519","x":"AA"},7]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		keys, _, err := parseKeySet(text)
		require.Equal(t, err == nil, len(keys) > 0)
		for _, k := range keys {
			require.True(t, k.IsPublic())
		}
	})
}

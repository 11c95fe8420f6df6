package sasl

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// skippedKeysMax bounds how many unusable keys of a set are reported.
const skippedKeysMax = 10

// coordinateBytes is the size of a point's coordinates, by curve.
var coordinateBytes = map[string]int{"P-256": 32, "P-384": 48, "P-521": 66}

// errEncryptionKey marks an encryption key, which providers publish alongside their signing keys.
var errEncryptionKey = errors.New("the key is for encryption")

// publicKey is the part of a JSON Web Key that verifies signatures. Certificates and thumbprints
// (x5c, x5t) add nothing to it, and providers publish them in forms that strict parsers reject.
type publicKey struct {
	Type      string `json:"kty"`
	ID        string `json:"kid,omitempty"`
	Use       string `json:"use,omitempty"`
	Algorithm string `json:"alg,omitempty"`
	Curve     string `json:"crv,omitempty"`
	N         string `json:"n,omitempty"`
	E         string `json:"e,omitempty"`
	X         string `json:"x,omitempty"`
	Y         string `json:"y,omitempty"`
}

// parseKeySet returns the signing keys of a JSON Web Key Set. skipped names each unusable key and
// the cause; keys for encryption are not reported.
func parseKeySet(text []byte) (keys []jose.JSONWebKey, skipped []string, err error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, nil, fmt.Errorf("not a JSON Web Key Set: %w", err)
	}
	for i, raw := range set.Keys {
		var p publicKey
		var k jose.JSONWebKey
		err := json.Unmarshal(raw, &p)
		if err == nil {
			k, err = p.parse()
		}
		if err == nil {
			keys = append(keys, k)
		} else if !errors.Is(err, errEncryptionKey) && len(skipped) < skippedKeysMax {
			skipped = append(skipped, fmt.Sprintf("key %d (kid %.100q): %.200s", i+1, p.ID, err))
		}
	}
	if len(keys) == 0 || len(keys) > keysMax {
		problem := fmt.Sprintf("JWKS has %d public signing keys, must have 1 to %d", len(keys), keysMax)
		return nil, nil, errors.New(strings.Join(append([]string{problem}, skipped...), "; "))
	}
	return keys, skipped, nil
}

// parse accepts numbers as Kafka does: in either base64 alphabet, with or without padding and
// leading zeros.
func (p publicKey) parse() (k jose.JSONWebKey, err error) {
	switch {
	case p.Use == "enc", p.Use == "" && slices.ContainsFunc([]string{"RSA-OAEP", "RSA1_5", "ECDH-"}, func(a string) bool { return strings.HasPrefix(p.Algorithm, a) }):
		return k, errEncryptionKey
	case p.Use != "" && p.Use != "sig":
		return k, fmt.Errorf("unknown use %q", p.Use)
	case p.Type == "oct":
		return k, errors.New("shared secrets are not supported")
	}
	if !slices.Contains(signatures, jose.SignatureAlgorithm(p.Algorithm)) {
		p.Algorithm = "" // such as "RSA": the key's type decides
	}
	for _, number := range []*string{&p.N, &p.E, &p.X, &p.Y} {
		b, err := base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(*number))
		if err != nil {
			return k, err
		}
		if size := coordinateBytes[p.Curve]; size > 0 && len(b) > 0 {
			b = bytes.TrimLeft(b, "\x00")
			b = append(make([]byte, max(size-len(b), 0)), b...)
		}
		*number = base64.RawURLEncoding.EncodeToString(b)
	}
	text, err := json.Marshal(p)
	if err == nil {
		err = json.Unmarshal(text, &k)
	}
	if err == nil && !k.Valid() {
		err = errors.New("invalid public key")
	}
	return k, err
}

package sasl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/leatlog/leat/internal/access"
)

// defaultSkew is Kafka's default for sasl.oauthbearer.clock.skew.seconds.
const defaultSkew = 30 * time.Second

// signatures lists the accepted signature algorithms, all of which are asymmetric.
var signatures = []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA}

// TokenOptions configures token verification. A token must be a signed JSON Web Token that is
// currently valid.
type TokenOptions struct {
	// Keys is the path or the file or https URL of a JSON Web Key Set.
	Keys string
	// Issuer is the issuer that a token must name; empty accepts any.
	Issuer string
	// Audience is a comma-separated list, of which a token must name one. If it is empty, a token
	// must name none (RFC 7519, section 4.1.3).
	Audience string
	// ClockSkew is the tolerance for a token's times. Default 30 s; negative means none.
	ClockSkew time.Duration
	// UserClaim is the claim that holds the user name. The default is "sub".
	UserClaim string
	KeyOptions
}

// Tokens verifies OAUTHBEARER tokens. It is safe for concurrent use.
type Tokens struct {
	o    TokenOptions
	keys *keySource
	now  func() time.Time
}

var _ access.Tokens = (*Tokens)(nil)

// NewTokens returns a verifier. It loads a JWKS file immediately, and a JWKS URL on the first
// token.
func NewTokens(o TokenOptions) (*Tokens, error) {
	o.UserClaim = cmp.Or(o.UserClaim, "sub")
	o.ClockSkew = max(cmp.Or(o.ClockSkew, defaultSkew), 0)
	if o.Refresh < 0 {
		return nil, fmt.Errorf("JWKS refresh interval is negative: %v", o.Refresh)
	}
	keys, err := newKeySource(o.Keys, o.KeyOptions)
	if err != nil {
		return nil, err
	}
	return &Tokens{o: o, keys: keys, now: time.Now}, nil
}

// Options returns the verifier's options, with their defaults.
func (t *Tokens) Options() TokenOptions { return t.o }

// Verify verifies a token and returns its user and expiry. It may block for a few seconds while the
// JWKS loads. Errors never include the token.
func (t *Tokens) Verify(ctx context.Context, token string) (access.Identity, error) {
	parsed, err := jwt.ParseSigned(token, signatures)
	if err != nil || len(parsed.Headers) != 1 {
		return access.Identity{}, errors.New("token is not a JSON Web Token with a supported signature algorithm")
	}
	header := parsed.Headers[0]
	keys, err := t.keys.find(ctx, header.KeyID, header.Algorithm)
	if err != nil {
		return access.Identity{}, err
	}
	var claims jwt.Claims
	var all map[string]any
	err = errors.New("no key")
	for i := 0; i < len(keys) && err != nil; i++ {
		err = parsed.Claims(keys[i].Key, &claims, &all)
	}
	if err != nil {
		return access.Identity{}, fmt.Errorf("token is malformed or not signed by key %q", header.KeyID)
	}
	expected := jwt.Expected{Issuer: t.o.Issuer, Time: t.now()}
	if t.o.Audience != "" {
		expected.AnyAudience = jwt.Audience{t.o.Audience} // one audience may contain a comma
		for one := range strings.SplitSeq(t.o.Audience, ",") {
			one = strings.TrimSpace(one)
			if one != "" {
				expected.AnyAudience = append(expected.AnyAudience, one)
			}
		}
	}
	user, _ := all[t.o.UserClaim].(string)
	switch {
	case claims.Expiry == nil:
		err = errors.New("missing claim exp")
	case claims.IssuedAt == nil:
		err = errors.New("missing claim iat")
	case t.o.Audience == "" && len(claims.Audience) > 0:
		err = fmt.Errorf("token has audience %.100q, but no audience is configured (sasl.oauthbearer.expected.audience)", claims.Audience[0])
	case user == "":
		err = fmt.Errorf("missing claim %s", t.o.UserClaim)
	default:
		if err = access.ValidateUser(user); err == nil {
			err = claims.ValidateWithLeeway(expected, t.o.ClockSkew)
		}
	}
	if err != nil {
		return access.Identity{User: user}, fmt.Errorf("invalid token: %w", err)
	}
	return access.Identity{User: user, Expires: claims.Expiry.Time()}, nil
}

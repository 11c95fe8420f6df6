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

	"github.com/leatlog/leat/internal/auth/access"
)

// defaultSkew is Kafka's default for sasl.oauthbearer.clock.skew.seconds.
const defaultSkew = 30 * time.Second

// signatures are what tokens can be signed by: with keys whose public half is enough to verify.
var signatures = []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA}

// TokenOptions say which tokens are good: JSON Web Tokens with a signature, and of now.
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
	// UserClaim is where a token has the user's name. Default "sub".
	UserClaim string
	KeyOptions
}

// Tokens verifies the tokens of OAUTHBEARER. Its methods may be called concurrently.
type Tokens struct {
	o    TokenOptions
	keys *keySource
	now  func() time.Time
}

var _ access.Tokens = (*Tokens)(nil)

// NewTokens returns one. A file with keys is read at once, a URL when the first token comes.
func NewTokens(o TokenOptions) (*Tokens, error) {
	if o.UserClaim == "" {
		o.UserClaim = "sub"
	}
	o.ClockSkew = max(cmp.Or(o.ClockSkew, defaultSkew), 0)
	if o.Refresh < 0 {
		return nil, fmt.Errorf("the refresh interval of the keys is negative: %v", o.Refresh)
	}
	keys, err := newKeySource(o.Keys, o.KeyOptions)
	if err != nil {
		return nil, err
	}
	return &Tokens{o: o, keys: keys, now: time.Now}, nil
}

// Verify tells whose a token is, and until when it is good. Errors do not have the token in them. It
// may wait for the keys to be read, some seconds at most.
func (t *Tokens) Verify(ctx context.Context, token string) (access.Identity, error) {
	parsed, err := jwt.ParseSigned(token, signatures)
	if err != nil || len(parsed.Headers) != 1 {
		return access.Identity{}, errors.New("the token is no JSON Web Token with a signature of a known kind")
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
		return access.Identity{}, fmt.Errorf("the token's signature is not by key %q, or the token cannot be read", header.KeyID)
	}
	expected := jwt.Expected{Issuer: t.o.Issuer, Time: t.now()}
	if t.o.Audience != "" {
		expected.AnyAudience = jwt.Audience{t.o.Audience} // one audience may contain a comma
		for one := range strings.SplitSeq(t.o.Audience, ",") {
			if one = strings.TrimSpace(one); one != "" {
				expected.AnyAudience = append(expected.AnyAudience, one)
			}
		}
	}
	user, _ := all[t.o.UserClaim].(string)
	switch {
	case claims.Expiry == nil:
		err = errors.New("it has no exp")
	case claims.IssuedAt == nil:
		err = errors.New("it has no iat")
	case t.o.Audience == "" && len(claims.Audience) > 0:
		err = fmt.Errorf("it is for audience %.100q, and no audience is configured (sasl.oauthbearer.expected.audience)", claims.Audience[0])
	case user == "":
		err = fmt.Errorf("it has no %s", t.o.UserClaim)
	default:
		if err = access.ValidateUser(user); err == nil {
			err = claims.ValidateWithLeeway(expected, t.o.ClockSkew)
		}
	}
	if err != nil {
		return access.Identity{User: user}, fmt.Errorf("the token is not good: %w", err)
	}
	return access.Identity{User: user, Expires: claims.Expiry.Time()}, nil
}

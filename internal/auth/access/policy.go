package access

import (
	"context"
	"crypto/x509"
	"slices"
	"time"
)

// Policy is what a listener goes by. What is nil is stored in the Log.
type Policy struct {
	// Err is why this is none: a listener with it is not served.
	Err error

	// SuperUsers may do everything.
	SuperUsers []string
	// Admin is one of them who is stored with AdminKeys before the listener is served, unless
	// there is a user of that name.
	Admin     string
	AdminKeys UserKeys
	// Anonymous lets in who does not log in, as Anonymous. Else he is disconnected.
	Anonymous bool
	// AllowWithoutRule lets everybody use what no rule names
	// (allow.everyone.if.no.acl.found).
	AllowWithoutRule bool

	// Mechanisms are the only SASL mechanisms that clients may use; nil is all that are safe on the
	// listener (sasl.enabled.mechanisms).
	Mechanisms []string
	// RequireSASL keeps a verified certificate from authenticating a client.
	RequireSASL bool
	// PlainUsers, if not nil, has the SCRAM-SHA-256 keys of the only users that PLAIN accepts
	// besides Admin.
	PlainUsers map[string]Keys

	// Users has the keys of each user by name.
	Users map[string]UserKeys
	// CertificateNames makes users of the subjects of certificates, see ParseNames. Empty: the
	// subject is the user.
	CertificateNames string
	// Tokens verifies those of OAUTHBEARER. Without it, and without Login, there is no
	// OAUTHBEARER.
	Tokens Tokens
	// Login decides on a password, token or certificate in place of Users, Tokens and
	// CertificateNames. Its error is not told to the client.
	Login func(ctx context.Context, l Login) (Identity, error)
	// Keys returns those of a user for a SCRAM mechanism, in place of Users; without an error
	// and without Stored there is no such user. Without it, and with Login, there is no SCRAM but
	// for the nodes of the cluster.
	Keys func(ctx context.Context, user, mechanism string) (Keys, error)
	// Session is after how long a client has to log in again; 0 is never
	// (connections.max.reauth.ms).
	Session time.Duration

	// Rules are the only ones.
	Rules *Rules
	// Allow decides on each action in place of rules, with an answer for each. It is called by the
	// client's connection, which waits for it. A client that fetches on and on is served for up to
	// 5 s by one answer. A producer asks for a producer id, mostly before its first topic is there:
	// who may write something should be allowed IdempotentWrite on the cluster too.
	Allow func(ctx context.Context, who Identity, host string, actions []Action) []bool

	// Denied hears of each action that was refused, and of each login. What is left out of a list
	// since the client may not see it was not refused.
	Denied func(d Denial)
}

// Enables reports whether Mechanisms lets clients use a SASL mechanism.
func (p *Policy) Enables(mechanism string) bool {
	return p.Mechanisms == nil || slices.Contains(p.Mechanisms, mechanism)
}

// Tokens tells whose a token is. The error is why it is not good.
type Tokens interface {
	Verify(ctx context.Context, token string) (Identity, error)
}

// Login is what a client shows to be let in: a password, a token, or a certificate that was
// verified.
type Login struct {
	Mechanism   string // SASL's name, empty for a certificate
	User        string // empty for a certificate, and for a token unless the client names one
	Password    string
	Token       string
	Certificate *x509.Certificate
	Host        string
}

// Denial is something that a client was not allowed.
type Denial struct {
	Who    Identity
	Host   string
	Action Action // its zero value for a login
	Rule   *Rule  // that forbids it, nil if none allows it
	Reason string // why, in words: the rule, that none allows it, or why a login failed
}

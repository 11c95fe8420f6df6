package access

import (
	"context"
	"crypto/x509"
	"slices"
	"time"
)

// Policy configures a listener's authentication and authorization. Where users or ACLs are nil,
// those stored in the Log apply.
type Policy struct {
	// Err is a configuration error. If it is set, the listener is not served.
	Err error

	// SuperUsers bypass the ACLs.
	SuperUsers []string
	// Admin is a superuser that is created with AdminKeys before the listener is served, unless the
	// user already exists.
	Admin     string
	AdminKeys UserKeys
	// AdminPassword is the password of AdminKeys. A node presents it to join a cluster that has no mTLS.
	AdminPassword string
	// KeepAdmin, if not nil, reports whether the keys of an existing Admin stay, or AdminKeys replace them.
	KeepAdmin func(stored UserKeys) bool
	// Anonymous admits unauthenticated clients as the Anonymous identity. Otherwise they are
	// disconnected.
	Anonymous bool
	// AllowWithoutRule allows all access to resources that have no ACL
	// (allow.everyone.if.no.acl.found).
	AllowWithoutRule bool

	// Mechanisms lists the only SASL mechanisms that clients may use (sasl.enabled.mechanisms). If
	// nil, all mechanisms that are safe on the listener are enabled.
	Mechanisms []string
	// RequireSASL keeps a verified certificate from authenticating a client.
	RequireSASL bool
	// PlainUsers, if not nil, has the SCRAM-SHA-256 keys of the only users that PLAIN accepts
	// besides Admin.
	PlainUsers map[string]Keys

	// Users holds each user's keys by user name.
	Users map[string]UserKeys
	// CertificateNames maps certificate subjects to user names; see ParseNames. If empty, the
	// subject is the user name.
	CertificateNames string
	// Tokens verifies OAUTHBEARER tokens. OAUTHBEARER is disabled if both Tokens and Login are nil.
	Tokens Tokens
	// Login authenticates a password, token or certificate in place of Users, Tokens and
	// CertificateNames. Its error is not sent to the client.
	Login func(ctx context.Context, l Login) (Identity, error)
	// Keys returns a user's keys for a SCRAM mechanism, in place of Users. A nil error with an
	// empty Stored means that the user does not exist. If Login is set and Keys is nil, only
	// cluster nodes can use SCRAM.
	Keys func(ctx context.Context, user, mechanism string) (Keys, error)
	// Session is the time after which a client must re-authenticate (connections.max.reauth.ms).
	// Zero means never.
	Session time.Duration

	// Rules, if not nil, is a fixed set of ACLs that replaces the stored ACLs.
	Rules *Rules
	// Allow authorizes actions in place of ACLs and returns one result per action. It blocks the
	// client's connection. For a client that keeps fetching, a result is cached for up to 5 s.
	//
	// A producer usually requests its producer ID before its first topic exists, so a client that
	// may write to any topic should also be allowed IdempotentWrite on the cluster.
	Allow func(ctx context.Context, who Identity, host string, actions []Action) []bool

	// Denied is called for each denied action and each failed authentication. It is not called for
	// resources that are merely filtered from a list.
	Denied func(d Denial)
}

// Enables reports whether Mechanisms lets clients use a SASL mechanism.
func (p *Policy) Enables(mechanism string) bool {
	return p.Mechanisms == nil || slices.Contains(p.Mechanisms, mechanism)
}

// Tokens verifies bearer tokens. Verify returns the token's identity, or why the token is invalid.
type Tokens interface {
	Verify(ctx context.Context, token string) (Identity, error)
}

// Login holds the credentials that a client presents: a password, a token or a verified
// certificate.
type Login struct {
	Mechanism   string // SASL mechanism; empty for a certificate
	User        string // empty for a certificate, and for a token unless the client names one
	Password    string
	Token       string
	Certificate *x509.Certificate
	Host        string
}

// Denial describes a denied action or a failed authentication.
type Denial struct {
	Who    Identity
	Host   string
	Action Action // zero for a failed authentication
	Rule   *Rule  // the deny ACL, or nil if no ACL allows the action
	Reason string // human-readable: the deny ACL, the lack of an allow ACL, or the authentication error
}

package leat

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/kafka"
)

// KafkaAccess configures authentication and authorization for a Kafka listener. With only Admin
// set, clients authenticate as stored users and are authorized by stored ACLs; manage both with
// `leat user`, `leat acl` or Kafka's tools. In-process calls and requests between cluster nodes are
// not checked.
//
// User names omit Kafka's "User:" prefix. Clients authenticate with SASL PLAIN, SCRAM-SHA-256,
// SCRAM-SHA-512 or OAUTHBEARER, or with a client certificate that the listener verifies (mTLS).
// PLAIN and OAUTHBEARER transmit a secret, so without TLS they are offered only on loopback
// addresses.
type KafkaAccess struct {
	// SuperUsers are authorized for all operations (super.users).
	SuperUsers []string
	// Admin is the initial superuser, who can create the other users. It is stored with this
	// password unless a user with that name already exists. A node also presents it to join a
	// cluster on loopback that requires authentication and has no replication.Config.TLS.
	Admin KafkaUser
	// ResetAdmin also stores Admin's password if the user exists with another one, and disconnects the
	// user's clients. It recovers a lost password, in a cluster for all nodes.
	ResetAdmin bool

	// Users, if not nil, replaces the stored users for password authentication.
	Users []KafkaUser
	// PlainUsers, if not nil, are the only users besides Admin that PLAIN accepts, as with Kafka's
	// PlainLoginModule. SCRAM is not affected.
	PlainUsers []KafkaUser
	// Rules, if not nil, replaces the stored ACLs.
	Rules []KafkaRule

	// Mechanisms restricts the SASL mechanisms that clients may use (sasl.enabled.mechanisms).
	// Listing PLAIN or OAUTHBEARER enables it even without TLS. Default: all.
	Mechanisms []string
	// RequireSASL makes clients use SASL even if they present a verified certificate, as on Kafka's
	// SASL_SSL listeners.
	RequireSASL bool
	// Anonymous accepts unauthenticated clients as user ANONYMOUS. By default they are
	// disconnected.
	Anonymous bool
	// AllowWithoutRule gives all users access to resources that have no ACL
	// (allow.everyone.if.no.acl.found).
	AllowWithoutRule bool
	// Session is the time after which clients must reauthenticate, which they do automatically; 0
	// means never (connections.max.reauth.ms).
	Session time.Duration
	// CertificateNames maps certificate subjects to user names with Kafka's rule syntax, such as
	// "RULE:^CN=([^,]+).*$/$1/L,DEFAULT" (ssl.principal.mapping.rules). If it is empty, the user
	// name is the subject, such as "CN=alice,O=example".
	CertificateNames string
	// Tokens configures the validation of OAUTHBEARER tokens. If nil, no token is accepted.
	Tokens *KafkaTokens

	// Login is a custom authenticator that replaces Users, Tokens and CertificateNames. An error
	// rejects the client; it is logged but not sent to the client.
	Login func(ctx context.Context, l KafkaLogin) (KafkaIdentity, error)
	// ScramKeys looks up a user's SCRAM credentials, replacing Users. SCRAM never transmits a
	// password, so setting Login without ScramKeys disables SCRAM. Use [NewScramKeys] to derive the
	// keys. For an unknown user, return zero keys and no error; an error disconnects the client,
	// which retries.
	ScramKeys func(ctx context.Context, user, mechanism string) (ScramKeys, error)
	// Allow is a custom authorizer that replaces Rules. It returns one result per action. It is
	// called concurrently, for most requests. If it panics or returns too few results, the actions
	// are denied.
	Allow func(ctx context.Context, who KafkaIdentity, actions []KafkaAction) []bool

	// Denied is called for each denied action and failed authentication. It runs synchronously on
	// the client's goroutine.
	Denied func(d KafkaDenial)
}

// KafkaUser is a user name and password.
type KafkaUser struct{ Name, Password string }

// KafkaRule is an ACL that allows or denies an operation. Operations without a matching rule are
// denied, and a deny rule overrides all allow rules.
type KafkaRule struct {
	// User is a user name, or "*" for all users.
	User string
	// Host is the client's IP address, or empty for any.
	Host string
	// Operation is read, write, create, delete, alter, describe, describe-configs, alter-configs,
	// cluster-action, idempotent-write or all. Allowing read, write, delete or alter implies
	// describe.
	Operation string
	// Resource is "topic:orders", "topic:orders-*" for a prefix, "topic:*" for all topics, the same
	// forms with "group:", or "cluster".
	Resource string
	// Deny makes the rule deny the operation instead of allowing it.
	Deny bool
}

// KafkaTokens configures OAUTHBEARER. A token is accepted if it is signed by one of the keys, is
// currently valid, and matches Audience and Issuer.
type KafkaTokens struct {
	// Keys is the path, file URL or https URL of a JSON Web Key Set
	// (sasl.oauthbearer.jwks.endpoint.url). It is reloaded when a token names an unknown key.
	// Required.
	Keys string
	// Issuer is the issuer that a token must name; empty accepts any. Audience is a comma-separated
	// list, of which a token must name one; if it is empty, only tokens without an audience are
	// accepted (sasl.oauthbearer.expected.issuer, sasl.oauthbearer.expected.audience).
	Issuer, Audience string
	// UserClaim is the claim that holds the user name. Default "sub".
	UserClaim string
	// ClockSkew is the tolerance for a token's times (sasl.oauthbearer.clock.skew.seconds). Default
	// 30 s; negative means none.
	ClockSkew time.Duration
	// KeysRefresh is the age at which Keys is read again, so that revoked keys are dropped
	// (sasl.oauthbearer.jwks.endpoint.refresh.ms). Default 1 hour for https, 1 minute for a file.
	KeysRefresh time.Duration
}

// KafkaLogin holds a client's credentials: a password, a token or a verified certificate.
type KafkaLogin struct {
	// Mechanism is PLAIN or OAUTHBEARER, empty for a certificate.
	Mechanism      string
	User, Password string
	Token          string
	Certificate    *x509.Certificate
	// Host is the client's IP address.
	Host string
}

// KafkaIdentity is the principal of an authenticated client.
type KafkaIdentity struct {
	User string
	// Host is the client's IP address. Login need not set it.
	Host string
	// Expires is when the client must reauthenticate; zero means never.
	Expires time.Time
}

// KafkaAction is an operation on a resource that requires authorization.
type KafkaAction struct {
	// Operation is any KafkaRule operation except all.
	Operation string
	// Type is topic, group, cluster or transactional-id. Name is the resource's name.
	Type, Name string
}

// ScramKeys are SCRAM credentials: the values derived from a password that a server stores to
// verify it.
type ScramKeys struct {
	Salt                 []byte
	Iterations           int
	StoredKey, ServerKey []byte
}

// NewScramKeys derives SCRAM-SHA-256 or SCRAM-SHA-512 credentials from a password.
func NewScramKeys(mechanism, password string) (ScramKeys, error) {
	k, err := sasl.NewKeys(mechanism, password)
	if err != nil {
		return ScramKeys{}, fmt.Errorf("leat: %w", err)
	}
	return ScramKeys{k.Salt, k.Iterations, k.Stored, k.Server}, nil
}

// KafkaDenial describes a denied action or a failed authentication.
type KafkaDenial struct {
	Who KafkaIdentity
	// Action is zero for a failed authentication.
	Action KafkaAction
	// Reason names the deny rule, states that no rule allows the action, or explains why
	// authentication failed.
	Reason string
}

// WithKafkaAccess enables authentication and authorization. The listener fails to start if no user
// who can manage users and ACLs would be able to authenticate.
//
// On a listener in replication.Config, or on any listener of a standalone Log, it secures the whole Log, its checkpoints and its backups:
// listeners without the option inherit these settings, even while running. Users, PlainUsers, Rules, Tokens, Login,
// ScramKeys, Allow and mandatory client certificates cannot be inherited. ServeKafka or Open then
// returns [ErrAuthenticationRequired], and a running node rejects all clients.
// [WithKafkaNoAuthentication] turns authentication off again.
func WithKafkaAccess(a KafkaAccess) KafkaOption {
	policy := sync.OnceValues(a.policy) // it derives keys, and options may be applied more than once
	return func(o *kafka.Options) {
		p, err := policy()
		if err == nil {
			p, err = a.withTokens(*p, o.Logger)
		}
		if err != nil {
			p = &access.Policy{Err: fmt.Errorf("leat: WithKafkaAccess: %w", err)}
		}
		o.Access = p
	}
}

// withTokens adds the token verifier, which logs failures to load its keys.
func (a *KafkaAccess) withTokens(p access.Policy, logger *slog.Logger) (*access.Policy, error) {
	t := a.Tokens
	if t == nil {
		return &p, nil
	}
	tokens, err := sasl.NewTokens(sasl.TokenOptions{Keys: t.Keys, Issuer: t.Issuer, Audience: t.Audience, UserClaim: t.UserClaim,
		ClockSkew: t.ClockSkew, KeyOptions: sasl.KeyOptions{Refresh: t.KeysRefresh, Logger: logger}})
	if err != nil {
		return nil, fmt.Errorf("field Tokens (--token-keys): %w", err)
	}
	p.Tokens = tokens
	return &p, nil
}

// policy converts a to the listener's access.Policy.
func (a *KafkaAccess) policy() (*access.Policy, error) {
	p := &access.Policy{SuperUsers: slices.Clone(a.SuperUsers), Anonymous: a.Anonymous, AllowWithoutRule: a.AllowWithoutRule,
		Session: a.Session, CertificateNames: a.CertificateNames, RequireSASL: a.RequireSASL}
	bad := func(format string, args ...any) (*access.Policy, error) { return nil, fmt.Errorf(format, args...) }
	for _, m := range a.Mechanisms {
		switch {
		case m == sasl.OAuthBearer && a.Tokens == nil && a.Login == nil:
			return bad("Mechanisms (--sasl-enabled-mechanisms): %s needs Tokens (--token-keys) or Login", m)
		case !slices.Contains([]string{sasl.Plain, sasl.ScramSHA256, sasl.ScramSHA512, sasl.OAuthBearer}, m):
			return bad("Mechanisms (--sasl-enabled-mechanisms): %q is not PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER", m)
		}
		p.Mechanisms = append(p.Mechanisms, m)
	}
	if _, err := access.ParseNames(a.CertificateNames); err != nil {
		return bad("CertificateNames (--certificate-names): %w", err)
	}
	if a.PlainUsers != nil {
		if a.Login != nil {
			return bad("PlainUsers (sasl.jaas.config) must not be combined with Login")
		}
		p.PlainUsers = make(map[string]access.Keys, len(a.PlainUsers))
	}
	for _, u := range a.PlainUsers {
		if _, twice := p.PlainUsers[u.Name]; twice {
			return bad("PlainUsers (sasl.jaas.config): duplicate user %q", u.Name)
		}
		keys, err := u.keys()
		if err != nil {
			return bad("PlainUsers (sasl.jaas.config): %w", err)
		}
		p.PlainUsers[u.Name] = keys[sasl.ScramSHA256]
	}
	if a.Admin != (KafkaUser{}) {
		keys, err := a.Admin.keys()
		if err != nil {
			return bad("Admin (--admin): %w", err)
		}
		p.Admin, p.AdminKeys = a.Admin.Name, keys
		p.AdminPassword = a.Admin.Password
		p.SuperUsers = append(p.SuperUsers, a.Admin.Name)
	}
	if a.ResetAdmin {
		if p.Admin == "" || a.Users != nil {
			return bad("ResetAdmin (--reset-admin-password) requires Admin (--admin), and stored users")
		}
		p.KeepAdmin = a.Admin.matches
	}
	for _, name := range p.SuperUsers {
		if name == "" || name == access.AnyUser || strings.HasPrefix(name, access.Principal("")) {
			return bad("SuperUsers (--super-user): %q must be a user name without the prefix %q", name, access.Principal(""))
		}
	}
	if a.Users != nil {
		p.Users = make(map[string]access.UserKeys, len(a.Users))
	}
	for _, u := range a.Users {
		if _, twice := p.Users[u.Name]; twice {
			return bad("Users: duplicate user %q", u.Name)
		}
		keys, err := u.keys()
		if err != nil {
			return bad("Users: %w", err)
		}
		p.Users[u.Name] = keys
	}
	if a.Rules != nil {
		rules := make([]access.Rule, len(a.Rules))
		for i := range a.Rules {
			var err error
			rules[i], err = a.Rules[i].parse()
			if err != nil {
				return bad("Rules[%d]: %w", i, err)
			}
		}
		p.Rules = access.NewRules(rules)
	}
	a.functions(p)
	return p, nil
}

// keys derives the user's credentials for every SCRAM mechanism.
func (u KafkaUser) keys() (access.UserKeys, error) {
	if err := access.ValidateUser(u.Name); err != nil {
		return nil, err
	}
	if u.Password == "" {
		return nil, fmt.Errorf("user %q has no password", u.Name)
	}
	keys := make(access.UserKeys)
	for _, m := range []string{sasl.ScramSHA256, sasl.ScramSHA512} {
		k, err := sasl.NewKeys(m, u.Password)
		if err != nil {
			return nil, err
		}
		keys[m] = k
	}
	return keys, nil
}

// matches reports whether the keys of every SCRAM mechanism derive from the user's password.
func (u KafkaUser) matches(keys access.UserKeys) bool {
	return sasl.Matches(sasl.ScramSHA256, u.Password, keys[sasl.ScramSHA256]) && sasl.Matches(sasl.ScramSHA512, u.Password, keys[sasl.ScramSHA512])
}

func (r *KafkaRule) parse() (out access.Rule, err error) {
	out = access.Rule{User: r.User, Host: cmp.Or(r.Host, access.AnyHost), Deny: r.Deny}
	out.Resource, err = access.ParseResource(r.Resource)
	if err != nil {
		return out, err
	}
	out.Operation, err = access.ParseOperation(r.Operation)
	if err != nil {
		return out, err
	}
	return out, out.Validate()
}

// functions installs the user-supplied callbacks in p.
func (a *KafkaAccess) functions(p *access.Policy) {
	if a.Login != nil {
		p.Login = func(ctx context.Context, l access.Login) (access.Identity, error) {
			who, err := a.Login(ctx, KafkaLogin{Mechanism: l.Mechanism, User: l.User, Password: l.Password, Token: l.Token, Certificate: l.Certificate, Host: l.Host})
			return access.Identity{User: who.User, Expires: who.Expires}, err
		}
	}
	if a.ScramKeys != nil {
		p.Keys = func(ctx context.Context, user, mechanism string) (access.Keys, error) {
			k, err := a.ScramKeys(ctx, user, mechanism)
			return access.Keys{Salt: k.Salt, Iterations: k.Iterations, Stored: k.StoredKey, Server: k.ServerKey}, err
		}
	}
	if a.Allow != nil {
		p.Allow = func(ctx context.Context, who access.Identity, host string, actions []access.Action) []bool {
			all := make([]KafkaAction, len(actions))
			for i, action := range actions {
				all[i] = kafkaAction(action)
			}
			return a.Allow(ctx, KafkaIdentity{User: who.User, Host: host, Expires: who.Expires}, all)
		}
	}
	if a.Denied != nil {
		p.Denied = func(d access.Denial) {
			denial := KafkaDenial{Who: KafkaIdentity{User: d.Who.User, Host: d.Host, Expires: d.Who.Expires}, Reason: d.Reason}
			if d.Action != (access.Action{}) {
				denial.Action = kafkaAction(d.Action)
			}
			a.Denied(denial)
		}
	}
}

func kafkaAction(a access.Action) KafkaAction {
	return KafkaAction{Operation: access.OperationText(a.Operation), Type: access.TypeText(a.Type), Name: a.Name}
}

// RequiresAuthentication reports whether the Log has stored that clients must authenticate. A program that exposes the Log in
// its own way, such as through [Log.DialNode], can use it to fail closed. The channel is closed when the result may have
// changed. On a dialed Log the results are false and nil.
func (l *Log) RequiresAuthentication() (required bool, changed <-chan struct{}) {
	in := instanceOf(l)
	if in.dialed() {
		return false, nil
	}
	changed = in.engine.ConfigsChanged() // subscribe before reading, so that no change is missed
	return in.authentication.Required("").Mode != access.AuthNone, changed
}

// ErrAuthenticationRequired is returned by [Log.ServeKafka], and by Open for a cluster node, if a listener cannot
// authenticate clients as the Log requires.
var ErrAuthenticationRequired = engine.ErrAuthenticationRequired

// WithKafkaNoAuthentication turns authentication off. It admits other local users on a loopback address, and allows a
// non-loopback listener with TLS alone. Omitting [WithKafkaAccess] is not enough, because a Log stores that clients must
// authenticate. The two options cannot be combined.
//
// With ServeKafka, that listener accepts everyone. A standalone Log forgets its requirement if all of its listeners have the option.
//
// In replication.Config.Kafka, this option withdraws the requirement of this node and of removed nodes.
// All nodes stop authenticating when the last requirement is withdrawn, with one exception: if the
// cluster requires only client certificates, this node follows its own TLS configuration
// immediately. It also opens a RaftAddr on loopback to other users. In replication.KafkaListener.Kafka, it withdraws the requirement
// of the listeners with that name. In both places, the listener ignores what additional listeners of other names require.
func WithKafkaNoAuthentication() KafkaOption {
	return func(o *kafka.Options) { o.NoAuthentication = true }
}

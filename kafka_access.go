package leat

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/auth/sasl"
	"github.com/leatlog/leat/kafka"
)

// KafkaAccess says who may use a listener, and for what. With an Admin alone it lets in stored
// users, for what stored rules let them do: `leat user`, `leat acl` and Kafka's tools set both.
// Calls within the process are not checked, and neither are the nodes of a cluster.
//
// Users are names without Kafka's "User:". Clients log in by SASL PLAIN, SCRAM-SHA-256,
// SCRAM-SHA-512 or OAUTHBEARER, or by a certificate that the listener's TLS verifies. PLAIN and
// OAUTHBEARER show a secret, and are not offered without TLS but on a loopback address.
type KafkaAccess struct {
	// SuperUsers may do everything (super.users).
	SuperUsers []string
	// Admin is a super user. He is stored with this password, unless a user of his name is there
	// already: so that somebody can log in to make the others.
	Admin KafkaUser

	// Users are the only ones that can log in with a password; nil means the stored ones.
	Users []KafkaUser
	// PlainUsers, if not nil, are the only users besides Admin that PLAIN accepts, as with Kafka's
	// PlainLoginModule. SCRAM is not affected.
	PlainUsers []KafkaUser
	// Rules are the only ones; nil means the stored ones.
	Rules []KafkaRule

	// Mechanisms are the only SASL mechanisms that clients may use (sasl.enabled.mechanisms). PLAIN
	// and OAUTHBEARER are offered without TLS too if they are named here. Default: all.
	Mechanisms []string
	// RequireSASL makes clients use SASL even if they present a verified certificate, as on Kafka's
	// SASL_SSL listeners.
	RequireSASL bool
	// Anonymous lets in clients that do not log in, as user ANONYMOUS. Without it they are
	// disconnected.
	Anonymous bool
	// AllowWithoutRule lets everybody use what no rule is about
	// (allow.everyone.if.no.acl.found).
	AllowWithoutRule bool
	// Session is after how long clients have to log in again, which they do by themselves; 0 is
	// never (connections.max.reauth.ms).
	Session time.Duration
	// CertificateNames makes users of the subjects of certificates, by Kafka's rules, such as
	// "RULE:^CN=([^,]+).*$/$1/L,DEFAULT". Empty: the user is the subject, such as
	// "CN=alice,O=example" (ssl.principal.mapping.rules).
	CertificateNames string
	// Tokens says which tokens of OAUTHBEARER are good; nil: none.
	Tokens *KafkaTokens

	// Login decides who a client is in place of Users, Tokens and CertificateNames. An error
	// refuses it; it is logged, and not told to the client.
	Login func(ctx context.Context, l KafkaLogin) (KafkaIdentity, error)
	// ScramKeys returns the keys of a user in place of Users, for SCRAM, which never shows a
	// password. Without it, and with Login, there is no SCRAM. NewScramKeys makes keys. For an
	// unknown user it returns zero keys and no error; an error disconnects the client, which retries.
	ScramKeys func(ctx context.Context, user, mechanism string) (ScramKeys, error)
	// Allow answers for each action whether a client may do it, in place of Rules. It is called
	// for most requests, and by many goroutines. A panic, or too few answers, refuse.
	Allow func(ctx context.Context, who KafkaIdentity, actions []KafkaAction) []bool

	// Denied hears of each action and login that was refused. It is called by the client's
	// goroutine, which waits for it.
	Denied func(d KafkaDenial)
}

// KafkaUser is a user and a password.
type KafkaUser struct{ Name, Password string }

// KafkaRule lets a user do something, or keeps him from it: one of Kafka's ACLs. Who has no rule
// may do nothing; a rule that denies wins over all that allow.
type KafkaRule struct {
	// User is a name, or "*" for everybody.
	User string
	// Host is the IP address that he has to come from; empty is any.
	Host string
	// Operation is read, write, create, delete, alter, describe, describe-configs, alter-configs,
	// cluster-action, idempotent-write or all. Who may read, write, delete or alter may describe.
	Operation string
	// Resource is "topic:orders", "topic:orders-*" for all that begin so, "topic:*" for all, the
	// same with "group:", or "cluster".
	Resource string
	// Deny makes it a rule that forbids.
	Deny bool
}

// KafkaTokens says which tokens are good: those with a signature of one of the keys, of now, for
// Audience and by Issuer.
type KafkaTokens struct {
	// Keys is the path or the file or https URL of a JSON Web Key Set, which is read again when a
	// token names a key that it did not have (sasl.oauthbearer.jwks.endpoint.url). Required.
	Keys string
	// Issuer is the issuer that a token must name; empty accepts any. Audience is a comma-separated
	// list, of which a token must name one; if it is empty, only tokens without an audience are
	// accepted (sasl.oauthbearer.expected.issuer, sasl.oauthbearer.expected.audience).
	Issuer, Audience string
	// UserClaim is where a token has the user's name. Default "sub".
	UserClaim string
	// ClockSkew is the tolerance for a token's times (sasl.oauthbearer.clock.skew.seconds). Default
	// 30 s; negative means none.
	ClockSkew time.Duration
	// KeysRefresh is the age at which Keys is read again, so that revoked keys are dropped
	// (sasl.oauthbearer.jwks.endpoint.refresh.ms). Default 1 hour for https, 1 minute for a file.
	KeysRefresh time.Duration
}

// KafkaLogin is what a client shows: a password, a token, or a verified certificate.
type KafkaLogin struct {
	// Mechanism is PLAIN or OAUTHBEARER, empty for a certificate.
	Mechanism      string
	User, Password string
	Token          string
	Certificate    *x509.Certificate
	// Host is the client's IP address.
	Host string
}

// KafkaIdentity is who a client is.
type KafkaIdentity struct {
	User string
	// Host is the client's IP address. Login need not set it.
	Host string
	// Expires is when the client has to log in again; zero is never.
	Expires time.Time
}

// KafkaAction is something that a client wants to do.
type KafkaAction struct {
	// Operation is one of those that a KafkaRule can have, but all.
	Operation string
	// Type is topic, group, cluster or transactional-id, and Name which one.
	Type, Name string
}

// ScramKeys are what is stored of a password for SCRAM: enough to verify who knows it.
type ScramKeys struct {
	Salt                 []byte
	Iterations           int
	StoredKey, ServerKey []byte
}

// NewScramKeys returns the keys of a password for SCRAM-SHA-256 or SCRAM-SHA-512.
func NewScramKeys(mechanism, password string) (ScramKeys, error) {
	k, err := sasl.NewKeys(mechanism, password)
	if err != nil {
		return ScramKeys{}, fmt.Errorf("leat: %w", err)
	}
	return ScramKeys{k.Salt, k.Iterations, k.Stored, k.Server}, nil
}

// KafkaDenial is something that a client was not allowed.
type KafkaDenial struct {
	Who KafkaIdentity
	// Action is zero for a login.
	Action KafkaAction
	// Reason is the rule that forbids it, that there is none which allows it, or why a login
	// failed.
	Reason string
}

// WithKafkaAccess makes clients log in, and lets them do what they may. The listener is not
// served if nobody could log in who may make users and rules.
//
// In ClusterConfig.Kafka it secures the whole cluster: nodes without the option inherit these
// settings, also while they run. Users, PlainUsers, Rules, Tokens, Login, ScramKeys, Allow and
// mandatory client certificates cannot be inherited; a node without the option then fails to open
// with ErrAuthenticationRequired, and a running one rejects all clients. WithKafkaNoAuthentication
// undoes it.
func WithKafkaAccess(a KafkaAccess) KafkaOption {
	policy := sync.OnceValues(a.policy) // it computes keys, and options may be applied more than once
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

// withTokens adds what verifies tokens, which tells the logger of keys that it cannot read.
func (a *KafkaAccess) withTokens(p access.Policy, logger *slog.Logger) (*access.Policy, error) {
	t := a.Tokens
	if t == nil {
		return &p, nil
	}
	tokens, err := sasl.NewTokens(sasl.TokenOptions{Keys: t.Keys, Issuer: t.Issuer, Audience: t.Audience, UserClaim: t.UserClaim,
		ClockSkew: t.ClockSkew, KeyOptions: sasl.KeyOptions{Refresh: t.KeysRefresh, Logger: logger}})
	if err != nil {
		return nil, fmt.Errorf("field Tokens: %w", err)
	}
	p.Tokens = tokens
	return &p, nil
}

// policy is a KafkaAccess as the listener goes by it.
func (a *KafkaAccess) policy() (*access.Policy, error) {
	p := &access.Policy{SuperUsers: slices.Clone(a.SuperUsers), Anonymous: a.Anonymous, AllowWithoutRule: a.AllowWithoutRule,
		Session: a.Session, CertificateNames: a.CertificateNames, RequireSASL: a.RequireSASL}
	bad := func(format string, args ...any) (*access.Policy, error) { return nil, fmt.Errorf(format, args...) }
	for _, m := range a.Mechanisms {
		switch {
		case m == sasl.OAuthBearer && a.Tokens == nil && a.Login == nil:
			return bad("Mechanisms: %s needs Tokens or Login", m)
		case !slices.Contains([]string{sasl.Plain, sasl.ScramSHA256, sasl.ScramSHA512, sasl.OAuthBearer}, m):
			return bad("Mechanisms: %q is not PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER", m)
		}
		p.Mechanisms = append(p.Mechanisms, m)
	}
	if _, err := access.ParseNames(a.CertificateNames); err != nil {
		return bad("CertificateNames: %w", err)
	}
	if a.PlainUsers != nil {
		if a.Login != nil {
			return bad("PlainUsers must not be combined with Login")
		}
		p.PlainUsers = make(map[string]access.Keys, len(a.PlainUsers))
	}
	for _, u := range a.PlainUsers {
		if _, twice := p.PlainUsers[u.Name]; twice {
			return bad("PlainUsers: %q is there twice", u.Name)
		}
		keys, err := u.keys()
		if err != nil {
			return bad("PlainUsers: %w", err)
		}
		p.PlainUsers[u.Name] = keys[sasl.ScramSHA256]
	}
	if a.Admin != (KafkaUser{}) {
		keys, err := a.Admin.keys()
		if err != nil {
			return bad("Admin: %w", err)
		}
		p.Admin, p.AdminKeys = a.Admin.Name, keys
		p.SuperUsers = append(p.SuperUsers, a.Admin.Name)
	}
	for _, name := range p.SuperUsers {
		if name == "" || name == access.Everybody || strings.HasPrefix(name, access.Principal("")) {
			return bad("SuperUsers: %q must be the name of a user, without %q", name, access.Principal(""))
		}
	}
	if a.Users != nil {
		p.Users = make(map[string]access.UserKeys, len(a.Users))
	}
	for _, u := range a.Users {
		if _, twice := p.Users[u.Name]; twice {
			return bad("Users: %q is there twice", u.Name)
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
			if rules[i], err = a.Rules[i].parse(); err != nil {
				return bad("Rules[%d]: %w", i, err)
			}
		}
		p.Rules = access.NewRules(rules)
	}
	a.functions(p)
	return p, nil
}

// keys are a user's for every mechanism.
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

func (r *KafkaRule) parse() (out access.Rule, err error) {
	out = access.Rule{User: r.User, Host: r.Host, Deny: r.Deny}
	if r.Host == "" {
		out.Host = access.AnyHost
	}
	if out.Resource, err = access.ParseResource(r.Resource); err != nil {
		return out, err
	}
	if out.Operation, err = access.ParseOperation(r.Operation); err != nil {
		return out, err
	}
	return out, out.Validate()
}

// functions hands over the program's own.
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
			told := KafkaDenial{Who: KafkaIdentity{User: d.Who.User, Host: d.Host, Expires: d.Who.Expires}, Reason: d.Reason}
			if d.Action != (access.Action{}) {
				told.Action = kafkaAction(d.Action)
			}
			a.Denied(told)
		}
	}
}

func kafkaAction(a access.Action) KafkaAction {
	return KafkaAction{Operation: access.OperationText(a.Operation), Type: access.TypeText(a.Type), Name: a.Name}
}

// errNoAdmin is why a listener that nobody could administer is not served.
var errNoAdmin = fmt.Errorf("leat: WithKafkaAccess: %w: set KafkaAccess.Admin to one with a password", access.ErrNoAdmin)

// admitAdmin stores the first administrator, and makes sure that there is one.
func (l *Log) admitAdmin(ctx context.Context, o *kafka.Options) error {
	p := o.Access
	if p == nil {
		return nil
	}
	if p.Err != nil {
		return p.Err
	}
	if err := l.book.MakeSecret(ctx); err != nil {
		return fmt.Errorf("leat: the secret of the nodes: %w", l.mapError(err))
	}
	if p.Admin != "" && p.Users == nil {
		err := l.book.AlterUser(ctx, p.Admin, func(now access.UserKeys) (access.UserKeys, error) {
			if len(now) > 0 {
				return now, nil
			}
			return p.AdminKeys, nil
		})
		if err != nil {
			return fmt.Errorf("leat: storing user %q: %w", p.Admin, l.mapError(err))
		}
	}
	certificates := o.TLS != nil && o.TLS.ClientAuth != tls.NoClientCert
	fixed := p.Users != nil && (p.Rules != nil || p.Allow != nil)
	if fixed || p.Login != nil || p.Keys != nil || p.Tokens != nil || certificates && !p.RequireSASL && (len(p.SuperUsers) > 0 || p.AllowWithoutRule) {
		return nil // or the program knows
	}
	users := p.Users
	if users == nil {
		users = l.book.Users()
	}
	exists := func(name string) bool {
		_, plain := p.PlainUsers[name]
		return plain || len(users[name]) > 0 || p.Anonymous && name == access.Anonymous.User
	}
	anybody := p.Anonymous || len(p.PlainUsers) > 0 || len(users) > 0
	if slices.ContainsFunc(p.SuperUsers, exists) || p.AllowWithoutRule && anybody {
		return nil
	}
	return errNoAdmin
}

// warnOfUnenforcedAccess logs, once, that a listener ignores stored users or ACLs, as it does for
// a restored backup of a secured cluster.
func (l *Log) warnOfUnenforcedAccess(addr net.Addr) {
	if len(l.book.Users()) == 0 && len(l.book.Rules().All()) == 0 {
		return
	}
	l.unenforcedWarning.Do(func() {
		l.cfg.Logger.Warn("kafka: users or ACLs are stored, but this listener does not enforce them; use --admin or WithKafkaAccess", "listen", addr.String())
	})
}

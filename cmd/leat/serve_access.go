package main

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
)

// serveAccess is who may use the listener, and for what.
type serveAccess struct {
	authorize bool
	off       bool // withdraws the cluster's requirement

	admin, adminPasswordFile string
	superUsers               []string
	anonymous                bool
	withoutRule              bool
	session                  time.Duration
	certificateNames         string
	mechanisms               []string
	requireSASL              bool
	plainUsers               []leat.KafkaUser // of sasl.jaas.config; nil without it

	tokens leat.KafkaTokens

	adminPassword string // of the environment

	// load sets these. option is for the console's login page, which always uses SCRAM; it is nil
	// if everybody may do everything.
	option, listenerOption leat.KafkaOption
}

const adminPasswordEnv = "LEAT_ADMIN_PASSWORD"

func (a *serveAccess) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&a.authorize, "authorize", false, "make clients log in, and let them do what \"leat acl\" says; the flags from here to --token-user-claim imply it")
	f.StringVar(&a.admin, "admin", "", "a super `user`, who is stored if he is not there")
	f.StringVar(&a.adminPasswordFile, "admin-password-file", "", "`file` with the password that --admin gets then; or env "+adminPasswordEnv)
	f.StringArrayVar(&a.superUsers, "super-user", nil, "a `user` who may do everything, such as CN=ops for a certificate (super.users); may be repeated")
	f.BoolVar(&a.anonymous, "allow-anonymous", false, "let in clients that do not log in, as user ANONYMOUS")
	f.BoolVar(&a.withoutRule, "allow-without-rule", false, "let everybody who is let in use what no rule is about (allow.everyone.if.no.acl.found)")
	f.DurationVar(&a.session, "session-lifetime", 0, "`time` after which clients have to log in again (connections.max.reauth.ms, default never)")
	f.StringVar(&a.certificateNames, "certificate-names", "", "`rules` that make users of certificates' subjects (ssl.principal.mapping.rules)")
	f.StringSliceVar(&a.mechanisms, "sasl-enabled-mechanisms", nil, "the only SASL `mechanisms` that clients may use (sasl.enabled.mechanisms, default all)")
	f.BoolVar(&a.requireSASL, "require-sasl", false, "do not accept a client certificate in place of SASL, as on a SASL_SSL listener")
	f.StringVar(&a.tokens.Keys, "token-keys", "", "`file` or https URL with the JSON Web Key Set that signs OAuth tokens (sasl.oauthbearer.jwks.endpoint.url)")
	f.StringVar(&a.tokens.Issuer, "token-issuer", "", "`issuer` that tokens must name (sasl.oauthbearer.expected.issuer)")
	f.StringVar(&a.tokens.Audience, "token-audience", "", "comma-separated `audiences`, of which a token must name one; without it, tokens with an audience are rejected (sasl.oauthbearer.expected.audience)")
	f.StringVar(&a.tokens.UserClaim, "token-user-claim", "", "`claim` that has the user's name (sasl.oauthbearer.sub.claim.name, default sub)")
	f.BoolVar(&a.off, "no-authentication", false, "withdraw this node's requirement that a cluster's clients authenticate; it ends when every node has")
}

// load reads what the flags name, and sets the options.
func (a *serveAccess) load() error {
	if a.tokens.Keys == "" && a.tokens != (leat.KafkaTokens{}) {
		return usagef("--token-keys must say who signs tokens")
	}
	on := a.authorize || a.admin != "" || len(a.superUsers) > 0 || a.anonymous || a.withoutRule || a.session != 0 ||
		a.certificateNames != "" || a.tokens.Keys != "" || len(a.mechanisms) > 0 || a.requireSASL
	if a.off {
		if on {
			return usagef("--no-authentication excludes --admin, --authorize and the other settings that make clients authenticate")
		}
		a.listenerOption = leat.WithKafkaNoAuthentication()
	}
	if !on {
		if a.adminPasswordFile != "" {
			return usagef("--admin must say whose password --admin-password-file has")
		}
		return nil
	}
	access := leat.KafkaAccess{SuperUsers: a.superUsers, Anonymous: a.anonymous, AllowWithoutRule: a.withoutRule,
		Session: a.session, CertificateNames: a.certificateNames}
	if a.tokens.Keys != "" {
		access.Tokens = &a.tokens
	}
	if a.admin != "" {
		password, err := a.password()
		if err != nil {
			return err
		}
		access.Admin = leat.KafkaUser{Name: a.admin, Password: password}
	}
	a.option = leat.WithKafkaAccess(access)
	access.Mechanisms, access.RequireSASL, access.PlainUsers = a.mechanisms, a.requireSASL, a.plainUsers
	a.listenerOption = leat.WithKafkaAccess(access)
	return nil
}

// password is the one that the administrator is stored with.
func (a *serveAccess) password() (string, error) {
	password := a.adminPassword
	if a.adminPasswordFile != "" {
		var err error
		if password, err = readSecret("--admin-password-file", a.adminPasswordFile, nil); err != nil {
			return "", err
		}
	}
	if password == "" {
		return "", usagef("--admin %s needs a password for the first start: give --admin-password-file, or set %s", a.admin, adminPasswordEnv)
	}
	return password, nil
}

package serve

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// accessConfig holds the authentication and authorization flags of serve.
type accessConfig struct {
	authorize bool
	off       bool // withdraws the stored requirement

	admin, adminPasswordFile string
	resetAdmin               bool
	superUsers               []string
	anonymous                bool
	withoutRule              bool
	session                  time.Duration
	certificateNames         string
	mechanisms               []string
	requireSASL              bool
	plainUsers               []leat.KafkaUser // from sasl.jaas.config; nil if that is not set

	tokens leat.KafkaTokens

	adminPassword string // from the environment

	// load sets these. option is for the console's login page, which always uses SCRAM; it is nil
	// if access control is off.
	option, listenerOption leat.KafkaOption
}

const adminPasswordEnv = "LEAT_ADMIN_PASSWORD"

func (a *accessConfig) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&a.authorize, "authorize", false, "require authentication and enforce ACLs (see \"leat acl\"); --admin and the other flags that set up authentication imply it")
	f.StringVar(&a.admin, "admin", "", "`name` of a superuser to create if missing")
	f.StringVar(&a.adminPasswordFile, "admin-password-file", "", "`file` with the initial password of --admin; env "+adminPasswordEnv)
	f.BoolVar(&a.resetAdmin, "reset-admin-password", false, "replace the stored password of --admin with the password given at this start, to recover from a lost password")
	f.StringArrayVar(&a.superUsers, "super-user", nil, "`user` who bypasses ACLs, such as CN=ops for a certificate; may be repeated")
	f.BoolVar(&a.anonymous, "allow-anonymous", false, "accept unauthenticated clients as user ANONYMOUS")
	f.BoolVar(&a.withoutRule, "allow-without-rule", false, "allow access to resources that have no ACL")
	f.DurationVar(&a.session, "session-lifetime", 0, "`time` after which clients must reauthenticate (default never)")
	f.StringVar(&a.certificateNames, "certificate-names", "", "`rules` that map certificate subjects to user names")
	f.StringSliceVar(&a.mechanisms, "sasl-enabled-mechanisms", nil, "the only SASL `mechanisms` that clients may use (default all)")
	f.BoolVar(&a.requireSASL, "require-sasl", false, "require SASL even from clients that have a certificate, like Kafka's SASL_SSL listener")
	f.StringVar(&a.tokens.Keys, "token-keys", "", "`file` or https URL with the key set (JWKS) that verifies OAuth tokens")
	f.StringVar(&a.tokens.Issuer, "token-issuer", "", "`issuer` that an OAuth token must name")
	f.StringVar(&a.tokens.Audience, "token-audience", "", "comma-separated `audiences`; an OAuth token must name one of them. If unset, tokens that name an audience are rejected")
	f.StringVar(&a.tokens.UserClaim, "token-user-claim", "", "token `claim` that holds the user name (default sub)")
	f.BoolVar(&a.off, "no-authentication", false, "accept every client: other users on loopback, anyone with TLS on a network address, and also after authentication was required; in a cluster, set it on every node")
}

// isOn reports whether the flags enable access control.
func (a *accessConfig) isOn() bool {
	return a.authorize || a.admin != "" || len(a.superUsers) > 0 || a.anonymous || a.withoutRule || a.session != 0 ||
		a.certificateNames != "" || a.tokens.Keys != "" || len(a.mechanisms) > 0 || a.requireSASL
}

// load validates the flags, reads the password file and sets the options.
func (a *accessConfig) load() error {
	if a.tokens.Keys == "" && a.tokens != (leat.KafkaTokens{}) {
		return cli.Usagef("token settings require --token-keys")
	}
	if a.resetAdmin && a.admin == "" {
		return cli.Usagef("--reset-admin-password requires --admin; for the admin of one listener, use --listener name.reset-admin-password=true")
	}
	on := a.isOn()
	if a.off {
		if on {
			return cli.Usagef("--no-authentication cannot be combined with --admin, --authorize or other settings that enable authentication")
		}
		a.listenerOption = leat.WithKafkaNoAuthentication()
	}
	if !on {
		if a.adminPasswordFile != "" {
			return cli.Usagef("--admin-password-file requires --admin")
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
	access.ResetAdmin = a.resetAdmin
	a.listenerOption = leat.WithKafkaAccess(access)
	return nil
}

// password returns the initial password of --admin.
func (a *accessConfig) password() (string, error) {
	password := a.adminPassword
	if a.adminPasswordFile != "" {
		var err error
		password, err = settings.ReadSecret("--admin-password-file", a.adminPasswordFile, nil)
		if err != nil {
			return "", err
		}
	}
	if password == "" {
		return "", cli.Usagef("--admin %s requires an initial password: use --admin-password-file, or set %s", a.admin, adminPasswordEnv)
	}
	return password, nil
}

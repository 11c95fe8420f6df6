package serve

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

var standardAuthorizers = []string{"org.apache.kafka.metadata.authorizer.StandardAuthorizer", "kafka.security.authorizer.AclAuthorizer"}

// accessFlags are the flags that enable authentication.
var accessFlags = []string{"authorize", "admin", "super-user", "allow-anonymous", "allow-without-rule", "session-lifetime",
	"certificate-names", "sasl-enabled-mechanisms", "require-sasl", "token-keys"}

// loginModules maps a mechanism's prefix to Kafka's built-in JAAS module.
var loginModules = map[string]string{
	"plain":         settings.CommonSecurity + "plain.PlainLoginModule",
	"scram-sha-256": settings.CommonSecurity + "scram.ScramLoginModule",
	"scram-sha-512": settings.CommonSecurity + "scram.ScramLoginModule",
	"oauthbearer":   settings.CommonSecurity + "oauthbearer.OAuthBearerLoginModule",
}

const jwksProperty = "sasl.oauthbearer.jwks.endpoint.url"

// readAccess applies the authentication and authorization properties, and reports whether they or
// leat's flags enable access control. certificates means that clients must present a certificate.
func (b *kafkaBroker) readAccess(a *accessConfig, certificates bool) (on bool, err error) {
	l := b.clients
	authorizer, superUsers := b.take("", "authorizer.class.name"), b.take("", "super.users")
	if authorizer.value != "" {
		if !slices.Contains(standardAuthorizers, authorizer.value) {
			return false, authorizer.Problem(b.file, "only Kafka's StandardAuthorizer is supported, and ignoring this authorizer could grant access to "+
				"everyone; a program that embeds leat can use KafkaAccess.Allow")
		}
		b.setFlag(authorizer.Setting, "authorize", "true")
	}
	var named []string
	for user := range strings.SplitSeq(superUsers.value, ";") {
		user = strings.TrimPrefix(strings.TrimSpace(user), "User:")
		if user != "" {
			b.setFlag(superUsers.Setting, "super-user", user)
			named = append(named, user)
		}
	}
	if superUsers.value != "" && len(named) == 0 {
		return false, superUsers.Problem(b.file, "%v", settings.ErrEmpty)
	}
	// Unlike in Kafka, these settings enable authentication regardless of the listener's protocol.
	expectsLogins := slices.ContainsFunc(accessFlags, func(f string) bool { return b.own[f] }) ||
		b.hasFlag("super-user") || b.lookup(l.name, "oauthbearer", jwksProperty).value != ""
	if !expectsLogins && !l.sasl && authorizer.value == "" {
		return false, nil
	}
	switch {
	case l.sasl && !b.own["require-sasl"]:
		b.setFlag(*b.protocolSetting(), "require-sasl", "true")
	case l.sasl, certificates, !l.stated, b.own["allow-anonymous"]:
	case slices.Contains(named, "ANONYMOUS") || !expectsLogins:
		b.setFlag(*b.protocolSetting(), "allow-anonymous", "true")
	default:
		b.notes = append(b.notes, "the listener has no SASL, but other settings require authentication; --allow-anonymous admits "+
			"unauthenticated clients, as Kafka would")
	}
	if l.sasl && authorizer.value == "" && !b.own["allow-without-rule"] && !b.own["authorize"] {
		b.setFlag(*b.protocolSetting(), "allow-without-rule", "true") // authenticated users have full access
	} else {
		b.pass("", "allow.everyone.if.no.acl.found", "allow-without-rule")
	}
	b.pass("", "ssl.principal.mapping.rules", "certificate-names")
	return true, b.readSASL(a)
}

// readSASL applies the enabled mechanisms and their properties.
func (b *kafkaBroker) readSASL(a *accessConfig) error {
	s := b.take("", "sasl.enabled.mechanisms")
	listed := settings.SplitList(strings.ToUpper(s.value))
	hasKeys := b.own["token-keys"] || b.lookup(b.clients.name, "oauthbearer", jwksProperty).value != ""
	var enabled []string
	var sessions []scope
	for _, m := range append(slices.Clone(settings.SASLMechanisms), "OAUTHBEARER") {
		if m == "OAUTHBEARER" && !hasKeys || len(listed) > 0 && !slices.Contains(listed, m) && !b.own["sasl-enabled-mechanisms"] {
			continue
		}
		prefix := strings.ToLower(m)
		enabled = append(enabled, m)
		sessions = append(sessions, b.lookup(b.clients.name, prefix, "connections.max.reauth.ms").scope)
		if err := b.readJAAS(a, prefix); err != nil {
			return err
		}
	}
	if len(listed) > 0 {
		missing := slices.DeleteFunc(listed, func(m string) bool { return slices.Contains(enabled, m) })
		problem := strings.Join(missing, ", ") + " is not available; supported mechanisms are " + strings.Join(settings.SASLMechanisms, ", ") + ", and OAUTHBEARER with " + jwksProperty
		if len(enabled) == 0 && b.clients.stated && !b.clients.sasl { // meant for another listener
			s.read = false
			return nil
		}
		if len(enabled) == 0 {
			return s.Problem(b.file, "%s", problem)
		}
		if len(missing) > 0 {
			b.notes = append(b.notes, s.Name+": "+problem)
		}
		b.setFlag(s.Setting, "sasl-enabled-mechanisms", strings.Join(enabled, ","))
	}
	sessions = slices.DeleteFunc(sessions, func(at scope) bool { return b.security[at] == nil || settings.Between(0, 0)(b.security[at].value) }) // 0 is no limit
	shortest, _, err := b.least("connections.max.reauth.ms", sessions...)
	if shortest != nil {
		b.setFlag(shortest.Setting, "session-lifetime", shortest.value+"ms")
	}
	if err != nil || !slices.Contains(enabled, "OAUTHBEARER") {
		return err
	}
	return b.readTokens(&a.tokens)
}

// readJAAS applies a mechanism's sasl.jaas.config, which Kafka reads only with both the listener
// and the mechanism prefix.
func (b *kafkaBroker) readJAAS(a *accessConfig, mechanism string) error {
	s := b.security[scope{b.clients.name, mechanism, "sasl.jaas.config"}]
	if s == nil || s.value == "" {
		return nil
	}
	s.read = true
	module, options, err := settings.ParseJAAS(s.value)
	if err != nil {
		return s.Problem(b.file, "%v", err)
	}
	if module != loginModules[mechanism] {
		return s.Problem(b.file, "must name %s: %s", loginModules[mechanism], settings.AdviceEmbed)
	}
	if mechanism == "plain" {
		a.plainUsers = []leat.KafkaUser{}
	}
	for _, o := range options {
		switch user, isUser := strings.CutPrefix(o.Name, "user_"); {
		case isUser && mechanism == "plain":
			a.plainUsers = append(a.plainUsers, leat.KafkaUser{Name: user, Password: o.Value})
		case settings.OneOf("username", "password", "tokenauth", "clientId", "clientSecret", "scope")(o.Name),
			strings.HasPrefix(o.Name, "unsecuredLogin"), strings.HasPrefix(o.Name, "extension_"): // the broker's own credentials
		default:
			return s.Problem(b.file, "option %s may restrict access and is not supported", o.Name)
		}
	}
	return nil
}

func (b *kafkaBroker) readTokens(t *leat.KafkaTokens) error {
	const mechanism = "oauthbearer"
	b.pass(mechanism, jwksProperty, "token-keys")
	b.pass(mechanism, "sasl.oauthbearer.expected.issuer", "token-issuer")
	b.pass(mechanism, "sasl.oauthbearer.expected.audience", "token-audience")
	b.pass(mechanism, "sasl.oauthbearer.sub.claim.name", "token-user-claim")
	for _, d := range []struct {
		property   string
		unit, zero time.Duration // zero replaces Kafka's 0, which would select leat's default
		field      *time.Duration
	}{
		{"sasl.oauthbearer.clock.skew.seconds", time.Second, -1, &t.ClockSkew},
		{"sasl.oauthbearer.jwks.endpoint.refresh.ms", time.Millisecond, time.Millisecond, &t.KeysRefresh},
	} {
		s, n, err := b.least(d.property, b.lookup(b.clients.name, mechanism, d.property).scope)
		if err != nil {
			return err
		}
		if s != nil {
			*d.field = cmp.Or(time.Duration(min(n, 1<<32))*d.unit, d.zero)
		}
	}
	return nil
}

// least marks a numeric property as read in several scopes, and returns the setting with the
// smallest value, or nil if none sets a limit.
func (b *kafkaBroker) least(property string, scopes ...scope) (least *securitySetting, value int64, err error) {
	for _, at := range scopes {
		s := b.security[scope{at.listener, at.mechanism, property}]
		if s == nil || s.value == "" || isNoLimit(s.value) {
			continue
		}
		s.read = true
		n, err := strconv.ParseInt(s.value, 10, 64)
		if err != nil || n < 0 {
			return nil, 0, s.Problem(b.file, "%q must be a non-negative integer", s.value)
		}
		if least == nil || n < value {
			least, value = s, n
		}
	}
	return least, value, nil
}

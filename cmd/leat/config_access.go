package main

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat"
)

var standardAuthorizers = []string{"org.apache.kafka.metadata.authorizer.StandardAuthorizer", "kafka.security.authorizer.AclAuthorizer"}

// accessFlags are the flags that enable authentication.
var accessFlags = []string{"authorize", "admin", "super-user", "allow-anonymous", "allow-without-rule", "session-lifetime",
	"certificate-names", "sasl-enabled-mechanisms", "require-sasl", "token-keys"}

// loginModules maps a mechanism's prefix to Kafka's built-in JAAS module.
var loginModules = map[string]string{
	"plain":         commonSecurity + "plain.PlainLoginModule",
	"scram-sha-256": commonSecurity + "scram.ScramLoginModule",
	"scram-sha-512": commonSecurity + "scram.ScramLoginModule",
	"oauthbearer":   commonSecurity + "oauthbearer.OAuthBearerLoginModule",
}

const jwksProperty = "sasl.oauthbearer.jwks.endpoint.url"

// readAccess applies the authentication and authorization properties, and reports whether they or
// leat's flags enable access control. certificates means that clients must present a certificate.
func (b *kafkaBroker) readAccess(a *serveAccess, certificates bool) (on bool, err error) {
	l := b.clients
	authorizer, superUsers := b.take("", "authorizer.class.name"), b.take("", "super.users")
	if authorizer.value != "" {
		if !slices.Contains(standardAuthorizers, authorizer.value) {
			return false, authorizer.problem(b.file, "only Kafka's StandardAuthorizer is supported, and ignoring this authorizer could grant access to "+
				"everyone; a program that embeds leat can use KafkaAccess.Allow")
		}
		b.setFlag(authorizer.setting, "authorize", "true")
	}
	anonymousSuperUser := false
	for user := range strings.SplitSeq(superUsers.value, ";") {
		user = strings.TrimPrefix(strings.TrimSpace(user), "User:")
		if user != "" {
			b.setFlag(superUsers.setting, "super-user", user)
			anonymousSuperUser = anonymousSuperUser || user == "ANONYMOUS"
		}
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
	case anonymousSuperUser || !expectsLogins:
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
func (b *kafkaBroker) readSASL(a *serveAccess) error {
	s := b.take("", "sasl.enabled.mechanisms")
	listed := splitList(strings.ToUpper(s.value))
	hasKeys := b.own["token-keys"] || b.lookup(b.clients.name, "oauthbearer", jwksProperty).value != ""
	var enabled []string
	var sessions []scope
	for _, m := range append(slices.Clone(mechanisms), "OAUTHBEARER") {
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
		problem := strings.Join(missing, ", ") + " is not available; supported mechanisms are " + strings.Join(mechanisms, ", ") + ", and OAUTHBEARER with " + jwksProperty
		if len(enabled) == 0 && b.clients.stated && !b.clients.sasl { // meant for another listener
			s.read = false
			return nil
		}
		if len(enabled) == 0 {
			return s.problem(b.file, "%s", problem)
		}
		if len(missing) > 0 {
			b.notes = append(b.notes, s.name+": "+problem)
		}
		b.setFlag(s.setting, "sasl-enabled-mechanisms", strings.Join(enabled, ","))
	}
	sessions = slices.DeleteFunc(sessions, func(at scope) bool { return b.security[at] == nil || between(0, 0)(b.security[at].value) }) // 0 is no limit
	shortest, _, err := b.least("connections.max.reauth.ms", sessions...)
	if shortest != nil {
		b.setFlag(shortest.setting, "session-lifetime", shortest.value+"ms")
	}
	if err != nil || !slices.Contains(enabled, "OAUTHBEARER") {
		return err
	}
	return b.readTokens(&a.tokens)
}

// readJAAS applies a mechanism's sasl.jaas.config, which Kafka reads only with both the listener
// and the mechanism prefix.
func (b *kafkaBroker) readJAAS(a *serveAccess, mechanism string) error {
	s := b.security[scope{b.clients.name, mechanism, "sasl.jaas.config"}]
	if s == nil || s.value == "" {
		return nil
	}
	s.read = true
	module, options, err := parseJAAS(s.value)
	if err != nil {
		return s.problem(b.file, "%v", err)
	}
	if module != loginModules[mechanism] {
		return s.problem(b.file, "must name %s: %s", loginModules[mechanism], adviceEmbed)
	}
	if mechanism == "plain" {
		a.plainUsers = []leat.KafkaUser{}
	}
	for _, o := range options {
		switch user, isUser := strings.CutPrefix(o.name, "user_"); {
		case isUser && mechanism == "plain":
			a.plainUsers = append(a.plainUsers, leat.KafkaUser{Name: user, Password: o.value})
		case oneOf("username", "password", "tokenauth", "clientId", "clientSecret", "scope")(o.name),
			strings.HasPrefix(o.name, "unsecuredLogin"), strings.HasPrefix(o.name, "extension_"): // the broker's own credentials
		default:
			return s.problem(b.file, "option %s may restrict access and is not supported", o.name)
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
			return nil, 0, s.problem(b.file, "%q must be a non-negative integer", s.value)
		}
		if least == nil || n < value {
			least, value = s, n
		}
	}
	return least, value, nil
}

type loginOption struct{ name, value string }

// errJAAS does not quote the text, which contains passwords.
var errJAAS = errors.New(`must have the form: module required name="value" ... ;`)

// parseJAAS parses a JAAS configuration with one login module. The last of duplicate options wins.
func parseJAAS(text string) (module string, options []loginOption, err error) {
	var tokens []jaasToken
	for {
		var t jaasToken
		t, text, err = nextJAASToken(text)
		if err != nil {
			return "", nil, err
		}
		if t == (jaasToken{}) {
			break
		}
		tokens = append(tokens, t)
	}
	if len(tokens) < 3 || len(tokens)%3 != 0 || tokens[len(tokens)-1].kind != ';' || tokens[0].kind != 'w' ||
		!oneOf("required", "requisite", "sufficient", "optional")(tokens[1].text) {
		return "", nil, errJAAS
	}
	index := make(map[string]int)
	for rest := tokens[2 : len(tokens)-1]; len(rest) > 0; rest = rest[3:] {
		if rest[0].kind != 'w' || rest[1].kind != '=' || rest[2].kind != 'w' {
			return "", nil, errJAAS
		}
		if i, ok := index[rest[0].text]; ok {
			options[i].value = rest[2].text
			continue
		}
		index[rest[0].text] = len(options)
		options = append(options, loginOption{rest[0].text, rest[2].text})
	}
	return tokens[0].text, options, nil
}

type jaasToken struct {
	kind byte // '=', ';', 'w' for a word or quoted string, 0 at the end
	text string
}

func nextJAASToken(s string) (t jaasToken, rest string, err error) {
	const blanks = " \t\r\n\f"
	for {
		s = strings.TrimLeft(s, blanks)
		if strings.HasPrefix(s, "/*") {
			_, s, _ = strings.Cut(s[2:], "*/")
		} else if strings.HasPrefix(s, "//") {
			_, s, _ = strings.Cut(s, "\n")
		} else {
			break
		}
	}
	switch {
	case s == "":
		return t, "", nil
	case s[0] == '=' || s[0] == ';':
		return jaasToken{kind: s[0]}, s[1:], nil
	case s[0] != '"' && s[0] != '\'':
		end := strings.IndexAny(s, blanks+`=;"'`)
		if end < 0 {
			end = len(s)
		}
		return jaasToken{'w', s[:end]}, s[end:], nil
	}
	var text strings.Builder
	for quote, s := s[0], s[1:]; s != ""; {
		switch {
		case s[0] == quote:
			return jaasToken{'w', text.String()}, s[1:], nil
		case s[0] == '\\' && len(s) > 1:
			if r, _, tail, err := strconv.UnquoteChar(s, quote); err == nil && strings.IndexByte("abfnrtv0123", s[1]) >= 0 {
				text.WriteRune(r)
				s = tail
				continue
			}
			s = s[1:] // any other character stands for itself
		}
		text.WriteByte(s[0])
		s = s[1:]
	}
	return t, "", errJAAS
}

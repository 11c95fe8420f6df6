package main

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file classifies the Kafka broker properties that affect access. The rule is to fail closed:
// such a property is applied, or is known to restrict nothing, or startup fails and names it. An
// unknown property whose name suggests security also fails startup.
//
// Special cases:
//   - The prefix listener.name.LISTENER.MECHANISM. applies to one SASL mechanism of a listener, and has
//     the highest priority.
//   - In ssl.cipher.suites, the three cipher suites of TLS 1.3 cannot be disabled individually, so list
//     all three or none.
//   - In sasl.enabled.mechanisms, leat skips unsupported mechanisms with a warning. The start fails if
//     you list only unsupported mechanisms.
//   - For connections.max.reauth.ms, if you set different times for different SASL mechanisms, the
//     shortest applies to all.
//   - For max.connections and max.connections.per.ip, if you set both a general limit and a listener's
//     own limit, the smaller applies to that listener. A limit of 0 fails the start.
//   - In sasl.jaas.config, custom modules and unknown options are errors.

// securityUse says what leat does with a property.
type securityUse uint8

const (
	rejected securityUse = iota // startup fails, unless the value is neutral
	harmless                    // restricts nothing that leat offers
	honoured
	forTLS  // honoured if clients use TLS
	forSASL // honoured if clients authenticate
)

// prefixDepth is how specific a property's name is.
type prefixDepth uint8

const (
	noPrefix        prefixDepth = iota
	listenerPrefix              // listener.name.<listener>.
	mechanismPrefix             // listener.name.<listener>.<mechanism>.
)

type securityProperty struct {
	use    securityUse
	prefix prefixDepth // the most specific form that is honoured
	// neutral reports whether leat's behavior already satisfies a value. The empty value is always
	// neutral.
	neutral func(value string) bool
	advice  string
}

const (
	commonSecurity = "org.apache.kafka.common.security."
	adviceEmbed    = "leat cannot load Java classes; a program that embeds leat can use the callbacks in KafkaAccess"
)

var securityProperties = map[string]securityProperty{
	"authorizer.class.name":          {use: honoured},
	"super.users":                    {use: honoured},
	"allow.everyone.if.no.acl.found": {use: honoured},
	"delete.topic.enable":            {use: honoured},
	"max.connections":                {use: honoured, prefix: listenerPrefix},
	"max.connections.per.ip":         {use: honoured},
	"connections.max.reauth.ms":      {use: honoured, prefix: mechanismPrefix},
	"ssl.principal.mapping.rules":    {use: honoured, prefix: listenerPrefix},

	"ssl.client.auth":                {use: forTLS, prefix: listenerPrefix, neutral: oneOf("none")},
	"ssl.enabled.protocols":          {use: forTLS, prefix: listenerPrefix},
	"ssl.cipher.suites":              {use: forTLS, prefix: listenerPrefix},
	"ssl.keystore.location":          {use: forTLS, prefix: listenerPrefix},
	"ssl.keystore.type":              {use: honoured, prefix: listenerPrefix},
	"ssl.keystore.key":               {use: forTLS, prefix: listenerPrefix},
	"ssl.keystore.certificate.chain": {use: forTLS, prefix: listenerPrefix},
	"ssl.key.password":               {use: honoured, prefix: listenerPrefix},
	"ssl.truststore.location":        {use: forTLS, prefix: listenerPrefix},
	"ssl.truststore.type":            {use: honoured, prefix: listenerPrefix},
	"ssl.truststore.certificates":    {use: forTLS, prefix: listenerPrefix},

	"sasl.enabled.mechanisms":                   {use: forSASL, prefix: listenerPrefix},
	"sasl.jaas.config":                          {use: forSASL, prefix: mechanismPrefix},
	"sasl.oauthbearer.jwks.endpoint.url":        {use: forSASL, prefix: mechanismPrefix},
	"sasl.oauthbearer.expected.issuer":          {use: forSASL, prefix: mechanismPrefix},
	"sasl.oauthbearer.expected.audience":        {use: forSASL, prefix: mechanismPrefix},
	"sasl.oauthbearer.sub.claim.name":           {use: honoured, prefix: mechanismPrefix},
	"sasl.oauthbearer.clock.skew.seconds":       {use: honoured, prefix: mechanismPrefix},
	"sasl.oauthbearer.jwks.endpoint.refresh.ms": {use: honoured, prefix: mechanismPrefix},

	"create.topic.policy.class.name": {advice: "leat cannot load Java classes; ACLs can restrict who creates topics"},
	"alter.config.policy.class.name": {advice: "leat cannot load Java classes; ACLs can restrict who alters configs"},
	"client.quota.callback.class":    {advice: `leat cannot load Java classes; see "leat quota"`},
	"principal.builder.class":        {advice: adviceEmbed, neutral: oneOf(commonSecurity + "authenticator.DefaultKafkaPrincipalBuilder")},
	"sasl.server.callback.handler.class": {advice: adviceEmbed, neutral: oneOf(
		commonSecurity+"plain.internals.PlainServerCallbackHandler", commonSecurity+"scram.internals.ScramServerCallbackHandler",
		commonSecurity+"oauthbearer.OAuthBearerValidatorCallbackHandler", commonSecurity+"oauthbearer.secured.OAuthBearerValidatorCallbackHandler")},
	"sasl.oauthbearer.jwt.validator.class": {advice: adviceEmbed, neutral: oneOf(
		commonSecurity+"oauthbearer.DefaultJwtValidator", commonSecurity+"oauthbearer.BrokerJwtValidator")},
	"security.providers":                        {advice: "leat uses Go's cryptography"},
	"ssl.engine.factory.class":                  {advice: "leat uses Go's TLS", neutral: oneOf(commonSecurity + "ssl.DefaultSslEngineFactory")},
	"ssl.provider":                              {advice: "leat uses Go's TLS", neutral: oneOf("SunJSSE")},
	"ssl.trustmanager.algorithm":                {advice: "leat verifies certificates by PKIX", neutral: oneOf("PKIX", "SunX509")},
	"ssl.protocol":                              {advice: "use ssl.enabled.protocols", neutral: oneOf("TLS", "TLSv1.2", "TLSv1.3")},
	"max.connections.per.ip.overrides":          {advice: "use a firewall, or ACLs with a host"},
	"max.connection.creation.rate":              {advice: "the quota connection_creation_rate limits each address", neutral: between(1<<31-1, 1<<31-1)},
	"connection.failed.authentication.delay.ms": {advice: "leat delays by 100 ms, and throttles repeated failures", neutral: between(0, 100)},
	"sasl.server.max.receive.size":              {advice: "leat's limit is 524288", neutral: between(512<<10, 1<<31-1)},
}

// harmlessProperties look like security, but configure connections that a Kafka broker opens,
// features that leat lacks, or stores that it rejects. A trailing dot makes a prefix.
var harmlessProperties = []string{
	"config.providers", "config.providers.", // placeholders are rejected where they are used
	"delegation.token.", "password.encoder.", "rlmm.config.", "rsm.config.", "zookeeper.",
	"security.inter.broker.protocol", "sasl.mechanism.inter.broker.protocol", "sasl.mechanism.controller.protocol",
	"sasl.client.callback.handler.class", "sasl.kerberos.", "sasl.login.",
	"sasl.oauthbearer.assertion.", "sasl.oauthbearer.client.credentials.", "sasl.oauthbearer.jwks.endpoint.retry.",
	"sasl.oauthbearer.jwt.retriever.class", "sasl.oauthbearer.scope", "sasl.oauthbearer.scope.claim.name", "sasl.oauthbearer.token.endpoint.url",
	"ssl.allow.dn.changes", "ssl.allow.san.changes", "ssl.endpoint.identification.algorithm", "ssl.keymanager.algorithm",
	"ssl.keystore.password", "ssl.truststore.password", "ssl.secure.random.implementation",
}

// securityWords matches the names of unknown properties that may restrict access.
var securityWords = regexp.MustCompile(`(?i)ssl|tls|sasl|auth|secur|princip|token|passw|secret|credential|permi|allow|deny|denied|restrict|` +
	`access|user|kerberos|jaas|keystore|truststore|cert|crypt|cipher|fips|rbac|ldap|oidc|jw[kt]|intercept|policy.class|(white|black|block)list|read.?only|(^|[._-])acl`)

// placeholder is a reference to one of Kafka's config providers, such as ${file:/etc/secrets:key}.
var placeholder = regexp.MustCompile(`\$\{[^}]*:[^}]*\}`)

func oneOf(values ...string) func(string) bool {
	return func(v string) bool {
		return slices.ContainsFunc(values, func(one string) bool { return strings.EqualFold(one, v) })
	}
}

func between(lo, hi int64) func(string) bool {
	return func(v string) bool {
		n, err := strconv.ParseInt(v, 10, 64)
		return err == nil && n >= lo && n <= hi
	}
}

func (p securityProperty) isNeutral(value string) bool {
	return value == "" || p.neutral != nil && p.neutral(value)
}

// findSecurityProperty classifies a name without prefixes; ok is false if it is not about security.
func findSecurityProperty(name string) (p securityProperty, ok bool) {
	p, ok = securityProperties[name]
	if ok {
		return p, true
	}
	if matchesProperty(harmlessProperties, name) {
		return securityProperty{use: harmless}, true
	}
	return securityProperty{advice: "leat does not know this property"}, securityWords.MatchString(name)
}

// matchesProperty reports whether list has name, or a prefix of it that ends in a dot.
func matchesProperty(list []string, name string) bool {
	return slices.ContainsFunc(list, func(h string) bool { return h == name || strings.HasSuffix(h, ".") && strings.HasPrefix(name, h) })
}

// scope is a property name split into its parts. Listener and mechanism are in lower case.
type scope struct{ listener, mechanism, property string }

// securitySetting is a setting that leat can honour.
type securitySetting struct {
	setting
	scope
	value string
	read  bool // the setting has been applied
}

const listenerNamePrefix = "listener.name."

// scopeOf splits a name.
func (b *kafkaBroker) scopeOf(name string) (at scope) {
	rest, prefixed := strings.CutPrefix(name, listenerNamePrefix)
	if !prefixed {
		return scope{property: name}
	}
	at.listener, at.property, _ = strings.Cut(rest, ".")
	for _, l := range b.clientListeners() { // a listener name may contain dots
		if n := len(l.name); n > len(at.listener) && len(rest) > n && strings.EqualFold(rest[:n+1], l.name+".") {
			at.listener, at.property = rest[:n], rest[n+1:]
		}
	}
	at.listener = strings.ToLower(at.listener)
	if first, after, _ := strings.Cut(at.property, "."); oneOf("plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi")(first) {
		at.mechanism, at.property = strings.ToLower(first), after
	}
	return at
}

// isForController reports whether a name has the prefix of a controller listener.
func (b *kafkaBroker) isForController(name string) bool {
	return slices.ContainsFunc(b.list("controller.listener.names"), func(listener string) bool {
		return strings.HasPrefix(strings.ToLower(name), listenerNamePrefix+strings.ToLower(listener)+".")
	})
}

// classify stores a security setting for later, or rejects it. It reports whether the setting
// concerns security.
func (b *kafkaBroker) classify(s setting) (bool, error) {
	at := b.scopeOf(s.name)
	p, ok := findSecurityProperty(at.property)
	if !ok {
		return false, nil
	}
	value := strings.TrimSpace(strings.Join(s.values, ","))
	if at.property == "super.users" {
		value = strings.Join(s.values, ";")
	}
	depth := noPrefix
	if at.mechanism != "" {
		depth = mechanismPrefix
	} else if at.listener != "" {
		depth = listenerPrefix
	}
	ours := at.listener == "" || slices.ContainsFunc(b.clientListeners(), named(at.listener)) ||
		b.securesController() && at.listener == b.controller.name
	switch {
	case p.use == harmless, at.mechanism == "gssapi", !ours && b.isForController(s.name):
		b.unused = append(b.unused, s.name)
	case s.form == mapSetting || s.form == otherSetting:
		return true, s.problem(b.file, "must be a value")
	case p.use != rejected && ours && depth <= p.prefix:
		b.security[at] = &securitySetting{setting: s, scope: at, value: value}
		if placeholder.MatchString(value) {
			return true, s.problem(b.file, "config providers are not supported; replace the placeholder by its value")
		}
	case p.isNeutral(value):
		b.unused = append(b.unused, s.name)
	case p.use == rejected:
		return true, s.problem(b.file, "may restrict access and is not supported: %s%s; remove it to start without it", p.advice, b.near.hint(at.property))
	case !ours:
		return true, s.problem(b.file, "may restrict access, but listeners does not define %s", at.listener)
	default:
		return true, s.problem(b.file, "may restrict access and is not supported with this prefix")
	}
	return true, nil
}

// lookup returns the most specific setting of a property for a listener and a mechanism, which may
// be empty. Without one it returns a setting whose value is empty.
func (b *kafkaBroker) lookup(listener, mechanism, property string) *securitySetting {
	for _, at := range []scope{{listener, mechanism, property}, {listener, "", property}, {"", "", property}} {
		if s := b.security[at]; s != nil {
			return s
		}
	}
	return &securitySetting{setting: setting{name: property}}
}

// take looks up a property of b.clients and marks it as applied.
func (b *kafkaBroker) take(mechanism, property string) *securitySetting {
	s := b.lookup(b.clients.name, mechanism, property)
	s.read = true
	return s
}

// pass sets a flag to the value of a property, if the property is set.
func (b *kafkaBroker) pass(mechanism, property, flag string) {
	if s := b.take(mechanism, property); s.value != "" {
		b.setFlag(s.setting, flag, s.value)
	}
}

// accountForUnread records the settings that were not applied as unused; Kafka would not use them
// on this listener either. If the file specifies no listener, their purpose is unknown, and a
// restrictive setting is an error.
func (b *kafkaBroker) accountForUnread(usesTLS, authenticates bool) error {
	var first *securitySetting
	for _, s := range b.security {
		if s.read {
			continue
		}
		b.unused = append(b.unused, s.name)
		p := securityProperties[s.property]
		idle := p.use == forTLS && !usesTLS || p.use == forSASL && !authenticates
		if idle && !b.clients.stated && !p.isNeutral(s.value) && (first == nil || s.line < first.line) {
			first = s
		}
	}
	if first != nil {
		return first.problem(b.file, "may restrict access, but would have no effect: add an SSL or SASL listener to listeners")
	}
	return nil
}

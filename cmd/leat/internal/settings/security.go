package settings

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// securityUse says what leat does with a property.
type securityUse uint8

const (
	Rejected securityUse = iota // startup fails, unless the value is neutral
	Harmless                    // restricts nothing that leat offers
	honoured
	ForTLS  // honoured if clients use TLS
	ForSASL // honoured if clients authenticate
)

// prefixDepth is how specific a property's name is.
type prefixDepth uint8

const (
	NoPrefix        prefixDepth = iota
	ListenerPrefix              // listener.name.<listener>.
	MechanismPrefix             // listener.name.<listener>.<mechanism>.
)

type securityProperty struct {
	Use    securityUse
	Prefix prefixDepth // the most specific form that is honoured
	// Neutral reports whether leat's behavior already satisfies a value. It may be nil.
	Neutral func(value string) bool
	Advice  string
}

func (p securityProperty) IsNeutral(value string) bool {
	return p.Neutral != nil && p.Neutral(value)
}

const (
	CommonSecurity = "org.apache.kafka.common.security."
	AdviceEmbed    = "leat cannot load Java classes; a program that embeds leat can use the callbacks in KafkaAccess"
)

var SecurityProperties = map[string]securityProperty{
	"authorizer.class.name":          {Use: honoured},
	"super.users":                    {Use: honoured},
	"allow.everyone.if.no.acl.found": {Use: honoured},
	"delete.topic.enable":            {Use: honoured},
	"max.connections":                {Use: honoured, Prefix: ListenerPrefix},
	"max.connections.per.ip":         {Use: honoured},
	"connections.max.reauth.ms":      {Use: honoured, Prefix: MechanismPrefix},
	"ssl.principal.mapping.rules":    {Use: honoured, Prefix: ListenerPrefix},

	"ssl.client.auth":                {Use: ForTLS, Prefix: ListenerPrefix, Neutral: OneOf("none")},
	"ssl.enabled.protocols":          {Use: ForTLS, Prefix: ListenerPrefix},
	"ssl.cipher.suites":              {Use: ForTLS, Prefix: ListenerPrefix},
	"ssl.keystore.location":          {Use: ForTLS, Prefix: ListenerPrefix},
	"ssl.keystore.type":              {Use: honoured, Prefix: ListenerPrefix},
	"ssl.keystore.key":               {Use: ForTLS, Prefix: ListenerPrefix},
	"ssl.keystore.certificate.chain": {Use: ForTLS, Prefix: ListenerPrefix},
	"ssl.key.password":               {Use: honoured, Prefix: ListenerPrefix},
	"ssl.truststore.location":        {Use: ForTLS, Prefix: ListenerPrefix},
	"ssl.truststore.type":            {Use: honoured, Prefix: ListenerPrefix},
	"ssl.truststore.certificates":    {Use: ForTLS, Prefix: ListenerPrefix},

	"sasl.enabled.mechanisms":                   {Use: ForSASL, Prefix: ListenerPrefix},
	"sasl.jaas.config":                          {Use: ForSASL, Prefix: MechanismPrefix},
	"sasl.oauthbearer.jwks.endpoint.url":        {Use: ForSASL, Prefix: MechanismPrefix},
	"sasl.oauthbearer.expected.issuer":          {Use: ForSASL, Prefix: MechanismPrefix},
	"sasl.oauthbearer.expected.audience":        {Use: ForSASL, Prefix: MechanismPrefix},
	"sasl.oauthbearer.sub.claim.name":           {Use: honoured, Prefix: MechanismPrefix},
	"sasl.oauthbearer.clock.skew.seconds":       {Use: honoured, Prefix: MechanismPrefix},
	"sasl.oauthbearer.jwks.endpoint.refresh.ms": {Use: honoured, Prefix: MechanismPrefix},

	"create.topic.policy.class.name": {Advice: "leat cannot load Java classes; ACLs can restrict who creates topics"},
	"alter.config.policy.class.name": {Advice: "leat cannot load Java classes; ACLs can restrict who alters configs"},
	"client.quota.callback.class":    {Advice: `leat cannot load Java classes; see "leat quota"`},
	"principal.builder.class":        {Advice: AdviceEmbed, Neutral: OneOf(CommonSecurity + "authenticator.DefaultKafkaPrincipalBuilder")},
	"sasl.server.callback.handler.class": {Advice: AdviceEmbed, Neutral: OneOf(
		CommonSecurity+"plain.internals.PlainServerCallbackHandler", CommonSecurity+"scram.internals.ScramServerCallbackHandler",
		CommonSecurity+"oauthbearer.OAuthBearerValidatorCallbackHandler", CommonSecurity+"oauthbearer.secured.OAuthBearerValidatorCallbackHandler")},
	"sasl.oauthbearer.jwt.validator.class": {Advice: AdviceEmbed, Neutral: OneOf(
		CommonSecurity+"oauthbearer.DefaultJwtValidator", CommonSecurity+"oauthbearer.BrokerJwtValidator")},
	"security.providers":                        {Advice: "leat uses Go's cryptography"},
	"ssl.engine.factory.class":                  {Advice: "leat uses Go's TLS", Neutral: OneOf(CommonSecurity + "ssl.DefaultSslEngineFactory")},
	"ssl.provider":                              {Advice: "leat uses Go's TLS", Neutral: OneOf("SunJSSE")},
	"ssl.trustmanager.algorithm":                {Advice: "leat verifies certificates by PKIX", Neutral: OneOf("PKIX", "SunX509")},
	"ssl.protocol":                              {Advice: "use ssl.enabled.protocols", Neutral: OneOf("TLS", "TLSv1.2", "TLSv1.3")},
	"max.connections.per.ip.overrides":          {Advice: "use a firewall, or ACLs with a host"},
	"max.connection.creation.rate":              {Advice: "the quota connection_creation_rate limits each address", Neutral: Between(1<<31-1, 1<<31-1)},
	"connection.failed.authentication.delay.ms": {Advice: "leat delays by 100 ms, and throttles repeated failures", Neutral: Between(0, 100)},
	"sasl.server.max.receive.size":              {Advice: "leat's limit is 524288", Neutral: Between(512<<10, 1<<31-1)},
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

// SecurityWords matches the names of unknown properties that may restrict access.
var SecurityWords = regexp.MustCompile(`(?i)ssl|tls|sasl|auth|secur|princip|token|passw|secret|credential|permi|allow|deny|denied|restrict|` +
	`access|user|kerberos|jaas|keystore|truststore|cert|crypt|cipher|fips|rbac|ldap|oidc|jw[kt]|intercept|policy.class|(white|black|block)list|read.?only|(^|[._-])acl`)

// Placeholder is a reference to one of Kafka's config providers, such as ${file:/etc/secrets:key}.
var Placeholder = regexp.MustCompile(`\$\{[^}]*:[^}]*\}`)

func OneOf(values ...string) func(string) bool {
	return func(v string) bool {
		return slices.ContainsFunc(values, func(one string) bool { return strings.EqualFold(one, v) })
	}
}

func Between(lo, hi int64) func(string) bool {
	return func(v string) bool {
		n, err := strconv.ParseInt(v, 10, 64)
		return err == nil && n >= lo && n <= hi
	}
}

// FindSecurityProperty classifies a name without prefixes; ok is false if it is not about security.
func FindSecurityProperty(name string) (p securityProperty, ok bool) {
	p, ok = SecurityProperties[name]
	if ok {
		return p, true
	}
	if MatchesProperty(harmlessProperties, name) {
		return securityProperty{Use: Harmless}, true
	}
	return securityProperty{Advice: "leat does not know this property"}, SecurityWords.MatchString(name)
}

// MatchesProperty reports whether list has name, or a prefix of it that ends in a dot.
func MatchesProperty(list []string, name string) bool {
	return slices.ContainsFunc(list, func(h string) bool { return h == name || strings.HasSuffix(h, ".") && strings.HasPrefix(name, h) })
}

const ListenerNamePrefix = "listener.name."

// ClientProperties are the properties that a command applies.
var ClientProperties = NearNames{
	"bootstrap.servers", "security.protocol", "sasl.mechanism", "sasl.jaas.config",
	"ssl.truststore.location", "ssl.truststore.type", "ssl.truststore.certificates",
	"ssl.keystore.location", "ssl.keystore.type", "ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.key.password",
	"ssl.enabled.protocols", "ssl.cipher.suites", "ssl.endpoint.identification.algorithm",
}

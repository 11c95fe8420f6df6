package serve

import (
	"slices"
	"strings"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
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

// scope is a property name split into its parts. Listener and mechanism are in lower case.
type scope struct{ listener, mechanism, property string }

// securitySetting is a setting that leat can honour.
type securitySetting struct {
	settings.Setting
	scope
	value string
	read  bool // the setting has been applied
}

// scopeOf splits a name.
func (b *kafkaBroker) scopeOf(name string) (at scope) {
	rest, prefixed := strings.CutPrefix(name, settings.ListenerNamePrefix)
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
	if first, after, _ := strings.Cut(at.property, "."); settings.OneOf("plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi")(first) {
		at.mechanism, at.property = strings.ToLower(first), after
	}
	return at
}

// isForController reports whether a name has the prefix of a controller listener.
func (b *kafkaBroker) isForController(name string) bool {
	return slices.ContainsFunc(b.list("controller.listener.names"), func(listener string) bool {
		return strings.HasPrefix(strings.ToLower(name), settings.ListenerNamePrefix+strings.ToLower(listener)+".")
	})
}

// classify stores a security setting for later, or rejects it. It reports whether the setting
// concerns security.
func (b *kafkaBroker) classify(s settings.Setting) (bool, error) {
	at := b.scopeOf(s.Name)
	p, ok := settings.FindSecurityProperty(at.property)
	if !ok {
		return false, nil
	}
	value := strings.TrimSpace(strings.Join(s.Values, ","))
	if at.property == "super.users" {
		value = strings.Join(s.Values, ";")
	}
	depth := settings.NoPrefix
	if at.mechanism != "" {
		depth = settings.MechanismPrefix
	} else if at.listener != "" {
		depth = settings.ListenerPrefix
	}
	ours := at.listener == "" || slices.ContainsFunc(b.clientListeners(), named(at.listener)) ||
		b.securesController() && at.listener == b.controller.name
	switch {
	case p.Use == settings.Harmless, at.mechanism == "gssapi", !ours && b.isForController(s.Name):
		b.unused = append(b.unused, s.Name)
	case s.Form == settings.Map || s.Form == settings.Other:
		return true, s.Problem(b.file, "must be a value")
	case strings.TrimSpace(value) == "":
		return true, s.Problem(b.file, "%v", settings.ErrEmpty)
	case p.Use != settings.Rejected && ours && depth <= p.Prefix:
		b.security[at] = &securitySetting{Setting: s, scope: at, value: value}
		if settings.Placeholder.MatchString(value) {
			return true, s.Problem(b.file, "config providers are not supported; replace the placeholder by its value")
		}
	case p.IsNeutral(value):
		b.unused = append(b.unused, s.Name)
	case p.Use == settings.Rejected:
		return true, s.Problem(b.file, "may restrict access and is not supported: %s%s; remove it to start without it", p.Advice, b.near.Hint(at.property))
	case !ours:
		return true, s.Problem(b.file, "may restrict access, but listeners does not define %s", at.listener)
	default:
		return true, s.Problem(b.file, "may restrict access and is not supported with this prefix")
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
	return &securitySetting{Setting: settings.Setting{Name: property}}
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
		b.setFlag(s.Setting, flag, s.value)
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
		b.unused = append(b.unused, s.Name)
		p := settings.SecurityProperties[s.property]
		idle := p.Use == settings.ForTLS && !usesTLS || p.Use == settings.ForSASL && !authenticates
		if idle && !b.clients.stated && !p.IsNeutral(s.value) && (first == nil || s.Line < first.Line) {
			first = s
		}
	}
	if first != nil {
		return first.Problem(b.file, "may restrict access, but would have no effect: add an SSL or SASL listener to listeners")
	}
	return nil
}

package serve

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base"
)

// kafkaListener is an element of listeners.
type kafkaListener struct {
	name      string // in lower case
	addr      string
	stated    bool // the file specifies its protocol
	tls, sasl bool
}

// addresses parses a property of the form NAME://host:port,...
func (b *kafkaBroker) addresses(property string) (out []kafkaListener, err error) {
	s := b.settings[property]
	for _, l := range b.list(property) {
		name, addr, ok := strings.Cut(l, "://")
		if _, _, err := net.SplitHostPort(addr); !ok || err != nil {
			return nil, s.Problem(b.file, "%q must have the form PLAINTEXT://host:port", l)
		}
		out = append(out, kafkaListener{name: strings.ToLower(name), addr: addr, stated: true})
	}
	return out, nil
}

func named(name string) func(kafkaListener) bool {
	return func(l kafkaListener) bool { return l.name == name }
}

// clientListeners returns the main listener and the other client listeners.
func (b *kafkaBroker) clientListeners() []kafkaListener {
	return append([]kafkaListener{b.clients}, b.others...)
}

// readListeners finds the client listeners and the controller listener, and their protocols.
func (b *kafkaBroker) readListeners(in []settings.Setting) error {
	listeners, err := b.addresses("listeners")
	if err != nil {
		return err
	}
	if len(listeners) > listenersMax {
		return b.problem("listeners", "has %d listeners, the limit is %d", len(listeners), listenersMax)
	}
	protocols, controllers := make(map[string]string), make(map[string]bool)
	for _, name := range b.list("controller.listener.names") {
		controllers[strings.ToLower(name)] = true
	}
	for _, m := range b.list("listener.security.protocol.map") {
		name, protocol, _ := strings.Cut(strings.ToLower(m), ":")
		protocols[strings.TrimSpace(name)] = strings.TrimSpace(protocol)
	}
	s := b.settings["listeners"]
	b.clients.name = "plaintext" // Kafka's default listener, which the map may secure
	if names := b.list("controller.listener.names"); len(names) > 0 {
		b.controller.name = strings.ToLower(names[0])
	}
	for i, l := range listeners {
		switch {
		case slices.ContainsFunc(listeners[:i], named(l.name)):
			return s.Problem(b.file, "has two listeners named %s", strings.ToUpper(l.name))
		case controllers[l.name]:
			if !b.controller.stated {
				b.controller = l
			}
		case b.clients.stated:
			b.others = append(b.others, l)
		default:
			b.clients = l
		}
	}
	all := []*kafkaListener{&b.clients, &b.controller}
	for i := range b.others {
		all = append(all, &b.others[i])
	}
	for _, l := range all {
		protocol, mapped := protocols[l.name]
		if !mapped {
			protocol = l.name
		}
		switch protocol {
		case "plaintext":
		case "ssl", "sasl_plaintext", "sasl_ssl":
			l.tls, l.sasl, l.stated = strings.HasSuffix(protocol, "ssl"), strings.HasPrefix(protocol, "sasl"), true
		default:
			if mapped || l != &b.controller { // Kafka's default for a controller is PLAINTEXT
				return b.protocolSetting().Problem(b.file, "listener.security.protocol.map must map %s to PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL", strings.ToUpper(l.name))
			}
		}
	}
	return b.chooseMain(in)
}

// chooseMain keeps the first client listener as the main one. Earlier releases served only that one,
// and its address must not change in a rolling upgrade. The exception is an address that other nodes
// cannot have reached: the listener that Kafka's brokers use among themselves then replaces it,
// if both are PLAINTEXT, so that no port's protection changes.
func (b *kafkaBroker) chooseMain(in []settings.Setting) error {
	for _, property := range []string{"inter.broker.listener.name", "security.inter.broker.protocol"} {
		i := slices.IndexFunc(in, func(s settings.Setting) bool { return s.Name == property })
		if i < 0 || len(b.others) == 0 {
			continue
		}
		name := strings.ToLower(strings.TrimSpace(strings.Join(in[i].Values, ",")))
		switch k := slices.IndexFunc(b.others, named(name)); {
		case name == "":
			continue
		case name == b.clients.name:
			b.mainSetting = property
		case !b.isNode:
		case len(in[i].Unset) > 0:
			return in[i].Problem(b.file, "%v", in[i].Unset[0])
		case k >= 0 && b.isHiddenFromNodes() && !b.clients.tls && !b.clients.sasl && !b.others[k].tls && !b.others[k].sasl:
			b.clients, b.others[k], b.mainSetting = b.others[k], b.clients, property
		case k >= 0:
			b.notes = append(b.notes, fmt.Sprintf("%s: nodes connect to each other at the advertised address of %s, the first listener; "+
				"if they cannot reach it, list %s first", property, strings.ToUpper(b.clients.name), strings.ToUpper(name)))
		}
		break
	}
	return nil
}

// isHiddenFromNodes reports whether b.clients is advertised on loopback although the voters are on
// different hosts, as with a port that Docker publishes.
func (b *kafkaBroker) isHiddenFromNodes() bool {
	hosts := make(map[string]bool)
	for _, voter := range b.list("controller.quorum.voters") {
		if _, addr, _ := strings.Cut(voter, "@"); !base.IsLoopback(addr) {
			host, _, _ := net.SplitHostPort(addr) // validated with the seeds
			hosts[host] = true
		}
	}
	advertised, _ := b.addresses("advertised.listeners") // listen reports the error
	i := slices.IndexFunc(advertised, named(b.clients.name))
	return len(hosts) > 1 && i >= 0 && base.IsLoopback(advertised[i].addr) && !b.own["listen"] && !b.own["advertise"] && !b.own["seeds"]
}

// translatedListener holds the Kafka properties of an additional listener, as flag settings and as
// values that have no flag.
type translatedListener struct {
	name     string
	usesTLS  bool
	settings []settings.Setting
	tls      TLS
	access   accessConfig
	own      map[string]bool // as in kafkaBroker
}

// translateOthers translates the properties of each of b.others as if it were the only listener.
func (b *kafkaBroker) translateOthers() (all []translatedListener, err error) {
	for _, l := range b.others {
		one, t := *b, translatedListener{name: l.name, usesTLS: l.tls, own: b.own}
		one.clients, one.out, one.notes = l, nil, nil
		var read []*securitySetting // a listener can unmark a setting that it has no use for
		for _, s := range b.security {
			if s.read {
				read = append(read, s)
			}
		}
		if err := one.listen(); err != nil {
			return nil, err
		}
		if _, err := one.secureListener(l.tls, &t.tls, &t.access); err != nil {
			return nil, err
		}
		for _, s := range read {
			s.read = true
		}
		for _, note := range one.notes {
			b.notes = append(b.notes, strings.ToUpper(l.name)+": "+note)
		}
		t.settings = one.out
		all = append(all, t)
	}
	for _, property := range []string{"max.connections", "max.connections.per.ip"} {
		if s := b.security[scope{property: property}]; len(all) > 0 && s != nil && s.read {
			b.notes = append(b.notes, property+" applies to each listener separately")
		}
	}
	return all, nil
}

// resolve returns the listener, once the flags of c are final. Flags that are set under their own
// names apply to all listeners, except that they do not add TLS to a plaintext one.
func (t *translatedListener) resolve(c *Config) (*listener, error) {
	l := &listener{Config: *c, name: t.name}
	l.listen, l.advertise, l.tls, l.access = "", "", t.tls, t.access
	l.tls.certs, l.limits.Connections, l.limits.ConnectionsPerAddr = c.tls.certs, 0, 0
	shared := func(flag string) bool {
		return t.own[flag] && flag != "listen" && flag != "advertise" && (t.usesTLS || !strings.HasPrefix(flag, "tls-"))
	}
	from, to := c.FlagSet(), l.FlagSet()
	for _, flag := range listenerFlags {
		if !shared(flag) {
			continue
		}
		var err error
		if list, ok := from.Lookup(flag).Value.(pflag.SliceValue); ok {
			err = to.Lookup(flag).Value.(pflag.SliceValue).Replace(list.GetSlice())
		} else {
			err = to.Set(flag, from.Lookup(flag).Value.String())
		}
		if err != nil {
			return nil, l.named(err)
		}
	}
	for _, s := range t.settings {
		if shared(s.Flag) {
			continue
		}
		if err := s.Set(to, to.Lookup(s.Flag)); err != nil {
			return nil, s.Problem(c.file, "%v", err)
		}
	}
	return l, nil
}

// protocolSetting is the setting that errors about a listener's protocol point to.
func (b *kafkaBroker) protocolSetting() *settings.Setting {
	s, ok := b.settings["listeners"]
	if !ok {
		s = b.settings["listener.security.protocol.map"]
	}
	return &s
}

// securesController reports whether the file requires TLS or SASL between cluster nodes.
func (b *kafkaBroker) securesController() bool {
	return b.isNode && (b.controller.tls || b.controller.sasl)
}

// listen sets the address and the advertised address of b.clients.
func (b *kafkaBroker) listen() error {
	advertised, err := b.addresses("advertised.listeners")
	if err != nil || b.clients.addr == "" {
		return err
	}
	b.setFlag(b.settings["listeners"], "listen", b.clients.addr)
	for _, a := range advertised {
		if a.name != b.clients.name {
			continue
		}
		host, port, _ := net.SplitHostPort(a.addr) // validated by addresses
		if host == "" {
			host, _, _ = net.SplitHostPort(b.clients.addr)
			if isWildcard(host) {
				host, err = os.Hostname()
				if err != nil {
					return fmt.Errorf("%s: advertised.listeners has no host: %w", b.file, err)
				}
			}
		}
		b.setFlag(b.settings["advertised.listeners"], "advertise", net.JoinHostPort(host, port))
	}
	return nil
}

// limitConnections applies the connection limits. In Kafka 0 admits no client; in leat it would
// select the default.
func (b *kafkaBroker) limitConnections() error {
	for _, limit := range [][2]string{{"max.connections", "max-connections"}, {"max.connections.per.ip", "max-connections-per-address"}} {
		property, flag := limit[0], limit[1]
		least, n, err := b.least(property, scope{}, scope{listener: b.clients.name})
		switch {
		case err != nil:
			return err
		case least == nil:
		case n == 0:
			return least.Problem(b.file, "0 would reject all clients and is not supported")
		default:
			b.setFlag(least.Setting, flag, least.value)
		}
	}
	return nil
}

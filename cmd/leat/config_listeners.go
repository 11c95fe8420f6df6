package main

import (
	"fmt"
	"net"
	"os"
	"strings"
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
			return nil, s.problem(b.file, "%q must have the form PLAINTEXT://host:port", l)
		}
		out = append(out, kafkaListener{name: strings.ToLower(name), addr: addr, stated: true})
	}
	return out, nil
}

// readListeners finds the client listener and the controller listener, and their protocols.
func (b *kafkaBroker) readListeners() error {
	listeners, err := b.addresses("listeners")
	if err != nil {
		return err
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
	for _, l := range listeners {
		switch {
		case controllers[l.name]:
			if !b.controller.stated {
				b.controller = l
			}
		case b.clients.stated:
			return s.problem(b.file, "has two client listeners, %s and %s, but leat supports only one: remove the other",
				strings.ToUpper(b.clients.name), strings.ToUpper(l.name))
		default:
			b.clients = l
		}
	}
	for _, l := range []*kafkaListener{&b.clients, &b.controller} {
		protocol, mapped := protocols[l.name]
		if !mapped {
			protocol = l.name
		}
		switch protocol {
		case "plaintext":
		case "ssl", "sasl_plaintext", "sasl_ssl":
			l.tls, l.sasl, l.stated = strings.HasSuffix(protocol, "ssl"), strings.HasPrefix(protocol, "sasl"), true
		default:
			if mapped || l == &b.clients { // Kafka's default for a controller is PLAINTEXT
				return b.protocolSetting().problem(b.file, "listener.security.protocol.map must map %s to PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL", strings.ToUpper(l.name))
			}
		}
	}
	return nil
}

// protocolSetting is the setting that errors about a listener's protocol point to.
func (b *kafkaBroker) protocolSetting() *setting {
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

// listen sets the client listener's address and advertised address.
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
			if host == "" || net.ParseIP(host).IsUnspecified() {
				if host, err = os.Hostname(); err != nil {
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
			return least.problem(b.file, "0 would reject all clients and is not supported")
		default:
			b.setFlag(least.setting, flag, least.value)
		}
	}
	return nil
}

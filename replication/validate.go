package replication

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// validate returns a *ConfigError for the first field that is invalid with any directory.
func (c *Config) validate() error {
	bad := func(field, value, rule string) error {
		return &leat.ConfigError{Property: "Cluster." + field, Value: value, Rule: rule}
	}
	id := func(n uint64) string { return strconv.FormatUint(n, 10) }
	if c.NodeID < 1 || c.NodeID > nodeIDMax {
		return bad("NodeID", id(c.NodeID), "must be from 1 to 2147483647")
	}
	addrs := []struct{ field, value string }{
		{"RaftAddr", c.RaftAddr}, {"ClientAddr", c.ClientAddr},
		{"RaftListen", cmp.Or(c.RaftListen, c.RaftAddr)}, {"ClientListen", cmp.Or(c.ClientListen, c.ClientAddr)},
	}
	seeds := slices.Sorted(maps.Keys(c.Seeds))
	byAddr := make(map[string]uint64)
	for _, n := range seeds {
		if n < 1 || n > nodeIDMax {
			return bad("Seeds", id(n), "must have node ids from 1 to 2147483647")
		}
		addrs = append(addrs, struct{ field, value string }{fmt.Sprintf("Seeds[%d]", n), c.Seeds[n]})
		if other, ok := byAddr[c.Seeds[n]]; ok {
			return bad(fmt.Sprintf("Seeds[%d]", n), c.Seeds[n], fmt.Sprintf("must differ from the address of node %d", other))
		}
		byAddr[c.Seeds[n]] = n
	}
	for _, a := range addrs {
		host, ok := hostOf(a.value)
		if !ok {
			return bad(a.field, a.value, "must be host:port with a port from 1 to 65535")
		}
		if host == "" && (a.field == "RaftAddr" || a.field == "ClientAddr") {
			return bad(a.field, a.value, "must have a host that other nodes can reach; use RaftListen (--raft-listen) and ClientListen (--listen) to listen on all interfaces")
		}
		if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() && !strings.HasSuffix(a.field, "Listen") {
			return bad(a.field, a.value, "must be an address that other nodes can reach; use RaftListen (--raft-listen) and ClientListen (--listen) to listen on all interfaces")
		}
		if a.field != "ClientAddr" && !c.isSecure(a.field == "ClientListen") && !base.IsLoopback(a.value) {
			return bad(a.field, a.value, "must be a loopback address unless TLS or Insecure (--insecure) is set: plaintext traffic can be read and "+
				"modified in transit")
		}
	}
	switch {
	case c.kafkaOptions().TLS != nil:
		return bad("Kafka", "WithKafkaTLS", "must not be used: nodes also connect to ClientAddr, so set Cluster.TLS, whose ClientAuth and "+
			"ClientCAs control client certificates")
	case c.kafkaOptions().Access != nil && c.kafkaOptions().NoAuthentication:
		return bad("Kafka", "WithKafkaNoAuthentication", "must not be combined with WithKafkaAccess")
	case c.RaftAddr == c.ClientAddr:
		return bad("ClientAddr", c.ClientAddr, "must differ from RaftAddr (--raft-advertise)")
	case c.ReplicationFactor < 0 || c.ReplicationFactor > topicconfig.ReplicationFactorMax:
		return bad("ReplicationFactor", strconv.Itoa(c.ReplicationFactor), "must be from 1 to 64")
	case c.ShardsPerFactor < 0 || c.ShardsPerFactor > shardsPerFactorMax:
		return bad("ShardsPerFactor", strconv.Itoa(c.ShardsPerFactor), "must be from 1 to 1024")
	case c.HeartbeatInterval != 0 && c.HeartbeatInterval < brokerHeartbeatMin:
		return bad("HeartbeatInterval", c.HeartbeatInterval.String(), "must be at least 50ms")
	case cmp.Or(c.SessionTimeout, defaultBrokerSession) <= cmp.Or(c.HeartbeatInterval, defaultBrokerHeartbeat):
		return bad("SessionTimeout", c.withDefaults().SessionTimeout.String(), "must be more than HeartbeatInterval (--node-heartbeat-interval)")
	case c.ReplaceAfter > 0 && c.ReplaceAfter <= cmp.Or(c.SessionTimeout, defaultBrokerSession):
		return bad("ReplaceAfter", c.ReplaceAfter.String(), "must be more than SessionTimeout (--node-session-timeout), or negative for never")
	case c.CloseTimeout < 0:
		return bad("CloseTimeout", c.CloseTimeout.String(), "must not be negative")
	case len(c.ClusterID) > clusterIDBytesMax:
		return bad("ClusterID", base.QuoteShort(c.ClusterID), "must not be longer than 64 bytes")
	}
	return cmp.Or(c.kafkaOptions().Validate(), c.validateAuthentication(), c.validateListeners())
}

// validateAuthentication returns a *ConfigError if ClientListen is a network address with TLS alone.
func (c *Config) validateAuthentication() error {
	listen := cmp.Or(c.ClientListen, c.ClientAddr)
	if c.TLS == nil || base.IsLoopback(listen) {
		return nil
	}
	o := kafka.Apply(kafka.Options{Insecure: c.Insecure}, c.Kafka)
	var err error
	o.TLS, err = c.TLS()
	if err != nil {
		return fmt.Errorf("leat: Config.Cluster.TLS (--tls-cert, --tls-key, --raft-tls-ca): %w", err)
	}
	if clientauth.HasTLSAlone(o.Security()) {
		return &leat.ConfigError{Property: "Cluster.ClientListen", Value: listen, Rule: "is not a loopback address: " + clientauth.TLSAloneRule}
	}
	return nil
}

const clusterIDBytesMax = 64

// validateSeeds returns a *ConfigError if a node with an empty directory can neither bootstrap nor
// join a cluster with c.Seeds.
func (c *Config) validateSeeds() error {
	bad := func(rule string) error {
		return &leat.ConfigError{Property: "Cluster.Seeds", Value: fmt.Sprint(slices.Sorted(maps.Keys(c.Seeds))), Rule: rule}
	}
	own, seeded := c.Seeds[c.NodeID]
	switch {
	case len(c.Seeds) == 0:
		return &leat.ConfigError{Property: "Cluster.Seeds", Rule: "must list the nodes that bootstrap the cluster or, with Join (--join), some of its nodes"}
	case !c.Join && !seeded:
		return bad(fmt.Sprintf("must include node %d, unless Join (--join) is set", c.NodeID))
	case seeded && own != c.RaftAddr:
		return &leat.ConfigError{Property: "Cluster.RaftAddr", Value: c.RaftAddr, Rule: fmt.Sprintf("must match the address of node %d in Seeds (--seeds), %s", c.NodeID, own)}
	case c.Join && seeded && len(c.Seeds) == 1:
		return bad("must name another node to join")
	}
	return nil
}

// isSecure reports whether non-loopback addresses are allowed. clients selects the client listener,
// which has its own Insecure option.
func (c *Config) isSecure(clients bool) bool {
	return c.TLS != nil || c.Insecure || clients && c.kafkaOptions().Insecure
}

// listenersMax limits Config.Listeners.
const listenersMax = 16

var listenerName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// validateListeners returns a *ConfigError for the first invalid element of c.Listeners, or the
// error of one of its options.
func (c *Config) validateListeners() error {
	if len(c.Listeners) > listenersMax {
		return &leat.ConfigError{Property: "Cluster.Listeners", Value: strconv.Itoa(len(c.Listeners)), Rule: "must not have more than 16 listeners"}
	}
	for i, l := range c.Listeners {
		bad := func(format string, args ...any) error {
			return &leat.ConfigError{Property: "Cluster.Listeners", Value: l.Name, Rule: fmt.Sprintf(format, args...)}
		}
		listen := cmp.Or(l.Listen, l.Addr)
		host, advertisable := hostOf(l.Addr)
		_, bindable := hostOf(listen)
		o := kafka.Apply(kafka.Options{Insecure: c.Insecure}, l.Kafka)
		switch {
		case !listenerName.MatchString(l.Name):
			return bad("must have a name of 1 to 64 letters, digits, '.', '_' and '-'")
		case slices.ContainsFunc(c.Listeners[:i], func(other KafkaListener) bool { return strings.EqualFold(other.Name, l.Name) }):
			return bad("must not have the name of another listener")
		case !advertisable || host == "" || net.ParseIP(host).IsUnspecified():
			return bad("must advertise a host:port that clients can reach, not %q", l.Addr)
		case !bindable:
			return bad("must listen on host:port with a port from 1 to 65535, not on %q", listen)
		case o.Advertised != "" && o.Advertised != l.Addr:
			return bad("must not use WithKafkaAdvertised; set Addr")
		case o.TLS == nil && !o.Insecure && !base.IsLoopback(listen):
			return bad("must listen on a loopback address unless it has TLS or Insecure (--insecure) is set: plaintext traffic can be read and modified in transit")
		case clientauth.HasTLSAlone(o.Security()) && !base.IsLoopback(listen):
			return bad("is not on a loopback address: %s", clientauth.TLSAloneRule)
		case o.Access != nil && o.NoAuthentication:
			return bad("must not combine WithKafkaNoAuthentication (--no-authentication) with WithKafkaAccess (authentication flags)")
		}
		if err := o.Validate(); err != nil {
			return fmt.Errorf("leat: listener %q: %w", l.Name, err)
		}
	}
	return nil
}

// hostOf returns the host of addr, and whether addr is host:port with a port other than 0.
func hostOf(addr string) (host string, ok bool) {
	host, port, err := net.SplitHostPort(addr)
	n, portErr := strconv.ParseUint(port, 10, 16)
	return host, err == nil && portErr == nil && n != 0
}

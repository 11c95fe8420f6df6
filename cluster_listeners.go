package leat

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/kafka"
)

// KafkaListener is an additional Kafka listener of a cluster node, for example for clients outside
// the nodes' network. Its clients are given each node's address for the listener with the same
// name. A node without one is hidden from them, and the partitions that it leads report
// LISTENER_NOT_FOUND. If at least half of the nodes have the listener, they take over its leaderships.
type KafkaListener struct {
	// Name identifies the listener on all nodes: up to 64 letters, digits, '.', '_' and '-', in any
	// case. Required.
	Name string
	// Addr is the host:port advertised to the listener's clients (advertised.listeners). Nodes never
	// connect to it. Required.
	Addr string
	// Listen is the address to listen on (listeners). Default Addr.
	Listen string
	// Kafka holds the [Log.ServeKafka] options. Neither ClusterConfig.Kafka nor ClusterConfig.TLS
	// applies, so a non-loopback address needs [WithKafkaTLS], [WithKafkaInsecure] or
	// ClusterConfig.Insecure.
	//
	// Without [WithKafkaAccess], the listener inherits the authentication that any node requires at
	// its ClientAddr or on a listener with this name; if it cannot, Open returns
	// [ErrAuthenticationRequired]. The listener's own requirements do not extend to other listeners.
	Kafka []KafkaOption
}

// listenersMax limits ClusterConfig.Listeners.
const listenersMax = 16

var listenerName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// validateListeners returns a *ConfigError for the first invalid element of c.Listeners, or the
// error of one of its options.
func (c *ClusterConfig) validateListeners() error {
	if len(c.Listeners) > listenersMax {
		return &ConfigError{Property: "Cluster.Listeners", Value: strconv.Itoa(len(c.Listeners)), Rule: "must not have more than 16 listeners"}
	}
	for i, l := range c.Listeners {
		bad := func(format string, args ...any) error {
			return &ConfigError{Property: "Cluster.Listeners", Value: l.Name, Rule: fmt.Sprintf(format, args...)}
		}
		listen := cmp.Or(l.Listen, l.Addr)
		host, advertisable := hostOf(l.Addr)
		bound, bindable := hostOf(listen)
		o := kafkaOptions(kafka.Options{Insecure: c.Insecure}, l.Kafka)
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
		case o.TLS == nil && !o.Insecure && !isLoopbackHost(bound):
			return bad("must listen on a loopback address unless it has TLS or Insecure is set: plaintext traffic can be read and modified in transit")
		case o.Access != nil && o.NoAuthentication:
			return bad("must not combine WithKafkaNoAuthentication with WithKafkaAccess")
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

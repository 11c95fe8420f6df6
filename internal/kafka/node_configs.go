package kafka

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/properties"
)

// factorProperty is the default replication factor. It is altered as a cluster-wide default (empty
// node name), and also applies to existing partitions.
const factorProperty = "default.replication.factor"

// clusterProperties are the node properties from the cluster metadata, in addition to those of
// Backend.Configs.
var clusterProperties = []string{properties.Draining, properties.NodeShards, properties.DrainObstacle, properties.RaftAddress}

// member resolves the name of a broker config resource to a node.
func (c *conn) member(members kafkatype.Membership, name string) (node int32, m kafkatype.Member, err error) {
	n, err := strconv.ParseInt(name, 10, 32)
	if err != nil || strconv.FormatInt(n, 10) != name {
		return 0, kafkatype.Member{}, kafkatype.Errorf(kafkatype.InvalidRequest, "invalid node ID %q", name)
	}
	m, ok := members.Member(int32(n))
	if !ok {
		return 0, kafkatype.Member{}, kafkatype.Errorf(kafkatype.BrokerIDNotRegistered, "node %d is not in the cluster", n)
	}
	return int32(n), m, nil
}

// ownConfigs returns this node's static configuration, and the broker properties that Kafka
// consoles require before they show anything.
func (c *conn) ownConfigs() []kafkatype.ConfigEntry {
	cluster, protocol := c.server.backend.Cluster(), c.server.securityProtocol()+"://"
	host, port := c.advertised()
	for _, n := range slices.Concat(cluster.Nodes, cluster.Down) {
		if n.ID == c.server.self {
			host, port = c.endpoint(&n)
		}
	}
	own := []kafkatype.ConfigValue{
		{Name: "inter.broker.protocol.version", Value: "4.0"},
		{Name: "node.id", Value: strconv.Itoa(int(c.server.self))},
		{Name: "group.coordinator.rebalance.protocols", Value: "classic,consumer"},
		{Name: "cluster.id", Value: cluster.ID},
		{Name: "listeners", Value: protocol + c.server.ln.Addr().String()},
		{Name: "advertised.listeners", Value: protocol + net.JoinHostPort(host, strconv.Itoa(int(port)))},
	}
	var all []kafkatype.ConfigEntry
	for _, v := range own {
		e := kafkatype.NewConfigEntry(v.Name, v.Value, kmsg.ConfigSourceStaticBrokerConfig)
		e.ReadOnly = true
		all = append(all, e)
	}
	return slices.Concat(all,
		describeSettings("KafkaLimits.", c.server.limits, Limits{}.withDefaults()),
		describeSettings("KafkaAccess.", describeAccess(c.server.auth), describeAccess(nil)),
		c.server.backend.NodeConfig())
}

// describeSettings returns the entries for the fields of config; see properties.Describe.
func describeSettings(prefix string, config, defaults any) (all []kafkatype.ConfigEntry) {
	unset := maps.Collect(properties.Describe(prefix, defaults))
	for name, value := range properties.Describe(prefix, config) {
		all = append(all, kafkatype.StaticConfig(name, value, unset[name]))
	}
	return all
}

// securityProtocol returns Kafka's name for the listener's combination of authentication and TLS.
func (s *Server) securityProtocol() string {
	protocol := "PLAINTEXT"
	if s.opts.TLS != nil {
		protocol = "SSL"
	}
	if s.auth != nil {
		return "SASL_" + protocol
	}
	return protocol
}

// accessSettings has the fields of leat.KafkaAccess that have a broker property, with the values in force.
type accessSettings struct {
	SuperUsers       []string
	AllowWithoutRule bool
	Session          time.Duration
	CertificateNames string
	Mechanisms       []string
	Tokens           sasl.TokenOptions
}

// describeAccess returns the settings of a listener's authenticator, which is nil without access control.
func describeAccess(d *authenticator) accessSettings {
	if d == nil {
		return accessSettings{AllowWithoutRule: true, CertificateNames: "DEFAULT"}
	}
	p := d.policy
	s := accessSettings{SuperUsers: p.SuperUsers, AllowWithoutRule: p.AllowWithoutRule, Session: p.Session,
		CertificateNames: cmp.Or(p.CertificateNames, "DEFAULT"), Mechanisms: d.mechanisms()}
	if tokens, ok := p.Tokens.(*sasl.Tokens); ok {
		s.Tokens = tokens.Options()
	}
	return s
}

// addStatic adds static entries to the dynamic ones. A property that can be both keeps its static value as a synonym.
func addStatic(dynamic, static []kafkatype.ConfigEntry) []kafkatype.ConfigEntry {
	for _, e := range static {
		i := slices.IndexFunc(dynamic, func(d kafkatype.ConfigEntry) bool { return d.Name == e.Name })
		if i >= 0 {
			dynamic[i].Values = append(dynamic[i].Values, e.Values...)
			continue
		}
		e.ReadOnly = e.ReadOnly && properties.Node(e.Name) == nil
		dynamic = append(dynamic, e)
	}
	return dynamic
}

// nodeConfigs returns the properties of a node; an empty wanted requests all of them. For another
// node only the properties in the cluster metadata are known, so the request must name only those.
// A request for everything fails, so that the client asks that node instead.
func (c *conn) nodeConfigs(name string, wanted []string) ([]kafkatype.ConfigEntry, error) {
	members := c.server.backend.Membership()
	set, err := c.server.backend.Configs(kmsg.ConfigResourceTypeBroker, name)
	if err != nil {
		return nil, err
	}
	if name == "" { // cluster-wide defaults
		if members != nil {
			set = append(set, kafkatype.NewConfigEntry(factorProperty, strconv.Itoa(members.ReplicationFactor()), kmsg.ConfigSourceDynamicDefaultBrokerConfig))
		}
		return set, nil
	}
	self := name == strconv.Itoa(int(c.server.self))
	known := members != nil && len(wanted) > 0 && !slices.ContainsFunc(wanted, func(p string) bool {
		return !slices.Contains(clusterProperties, p) && properties.Node(p) == nil
	})
	if !self && !known {
		return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "node %d cannot describe the config of node %q: send the request to that node", c.server.self, name)
	}
	if self {
		set = addStatic(set, c.ownConfigs())
		if slices.Contains(wanted, properties.HoldCommits) {
			set = append(set, kafkatype.NewConfigEntry(properties.HoldCommits, "", kmsg.ConfigSourceDefaultConfig))
		}
	}
	if members != nil {
		_, m, err := c.member(members, name)
		if err != nil && !self { // this node may still be running after its removal
			return nil, err
		}
		set = append(set, m.Configs()...)
	}
	return set, nil
}

// alterNodes applies a change of factorProperty, the cluster-wide property that has an effect
// beyond being stored.
func alterNodes(ctx context.Context, members kafkatype.Membership, p ConfigChange, validateOnly bool) error {
	factor, err := strconv.ParseInt(p.Value, 10, 16)
	if p.Op != ConfigSet || err != nil || factor < 1 {
		return kafkatype.Errorf(kafkatype.InvalidConfig, "%s can only be set to a positive integer, got %q", factorProperty, p.Value)
	}
	if validateOnly {
		return nil
	}
	return members.SetReplicationFactor(ctx, int(factor))
}

// drainNode applies a change of properties.Draining.
func drainNode(ctx context.Context, members kafkatype.Membership, node int32, p ConfigChange, validateOnly bool) error {
	switch {
	case p.Op != ConfigSet && p.Op != ConfigDelete:
		return kafkatype.Errorf(kafkatype.InvalidConfig, "%s is not a list: APPEND and SUBTRACT are not supported", properties.Draining)
	case p.Op == ConfigSet && p.Value != "true" && p.Value != "false":
		return kafkatype.Errorf(kafkatype.InvalidConfig, "%s must be true or false, not %q", properties.Draining, p.Value)
	case validateOnly:
		return nil
	}
	return members.SetDraining(ctx, node, p.Op == ConfigSet && p.Value == "true")
}

// holdCommits applies a change of properties.HoldCommits.
func (c *conn) holdCommits(ctx context.Context, name string, a ConfigAlteration) error {
	transactions := c.server.backend.Transactions()
	switch p := a.Changes[0]; {
	case len(a.Changes) > 1 || a.Replace:
		return kafkatype.Errorf(kafkatype.InvalidRequest, "%s is not stored: alter it on its own, with IncrementalAlterConfigs", properties.HoldCommits)
	case name != strconv.Itoa(int(c.server.self)):
		return kafkatype.Errorf(kafkatype.InvalidRequest, "node %d cannot alter %s of node %q: send the request to that node", c.server.self, properties.HoldCommits, name)
	case p.Op != ConfigSet || p.Value != "true" && p.Value != "false":
		return kafkatype.Errorf(kafkatype.InvalidConfig, "%s can only be set to true or false, got %q", properties.HoldCommits, p.Value)
	case a.ValidateOnly || transactions == nil:
		return nil
	}
	return transactions.Hold(ctx, a.Changes[0].Value == "true")
}

// alterNode changes a node's config, or the cluster-wide defaults if name is empty.
func (c *conn) alterNode(ctx context.Context, name string, a ConfigAlteration) error {
	const kind = kmsg.ConfigResourceTypeBroker
	set, err := c.server.backend.Configs(kind, name)
	if err != nil {
		return err
	}
	// As in Kafka, deleting an unset property is a no-op: the reassignment tool finishes by
	// deleting any throttles that it may have set.
	a.Changes = slices.DeleteFunc(a.Changes, func(p ConfigChange) bool {
		return p.Op == ConfigDelete && !slices.Contains(clusterProperties, p.Name) && p.Name != factorProperty &&
			(properties.Node(p.Name) != nil || properties.OfNode(p.Name) == nil) &&
			!slices.ContainsFunc(set, func(e kafkatype.ConfigEntry) bool { return e.Name == p.Name })
	})
	members := c.server.backend.Membership()
	var node int32
	switch {
	case name == "":
	case members != nil:
		node, _, err = c.member(members, name)
		if err != nil {
			return err
		}
	case name != strconv.Itoa(int(c.server.self)):
		return kafkatype.Errorf(kafkatype.InvalidRequest, "this Log is standalone: its only node is %d, not %q", c.server.self, name)
	}
	if len(a.Changes) == 0 && !a.Replace {
		return nil
	}
	// AlterConfigs permission is not enough to move replicas or to finalize an upgrade. Like a
	// reassignment, that requires Alter.
	moves := slices.ContainsFunc(a.Changes, func(p ConfigChange) bool { return p.Name == factorProperty || p.Name == properties.Draining })
	finalizes := slices.ContainsFunc(a.Changes, func(p ConfigChange) bool { return p.Name == properties.MetadataVersion })
	if members != nil && (moves || finalizes || c.server.opts.Access == nil) {
		if err := c.authorizeNodes(ctx); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(a.Changes, func(p ConfigChange) bool { return p.Name == properties.HoldCommits }) {
		return c.holdCommits(ctx, name, a)
	}
	for _, p := range a.Changes {
		if members != nil && (name == "") != (p.Name == factorProperty) || p.Name != factorProperty && p.Name != properties.Draining {
			continue
		}
		switch {
		case members == nil:
			return kafkatype.Errorf(kafkatype.InvalidRequest, "%s cannot be altered: this Log is standalone and has no other node to move partitions to", p.Name)
		case len(a.Changes) > 1:
			return kafkatype.Errorf(kafkatype.InvalidRequest, "%s moves replicas and must be altered on its own", p.Name)
		case name == "":
			return alterNodes(ctx, members, p, a.ValidateOnly)
		}
		return drainNode(ctx, members, node, p, a.ValidateOnly)
	}
	return c.server.backend.AlterConfigs(ctx, kind, name, a)
}

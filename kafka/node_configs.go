package kafka

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/properties"
)

// The properties of a node that the cluster keeps, so that every node answers for each.
// Kafka has none of them: there a broker is emptied by reassigning its partitions.
const (
	// drainingProperty can be set: true empties the node.
	drainingProperty = "leat.node.draining"
	// shardsProperty is Member.Shards.
	shardsProperty = "leat.node.shards"
	// obstacleProperty is Member.Obstacle.
	obstacleProperty = "leat.node.draining.obstacle"
	// raftAddressProperty is Member.RaftAddr: who joins the cluster asks for it.
	raftAddressProperty = "leat.node.raft.address"
)

// factorProperty is how many replicas partitions have by default. It is altered under the
// name of no node, and changes the partitions that there are.
const factorProperty = "default.replication.factor"

// holdProperty is Transactions.Hold, of the node that is asked. It is not kept: who names it is told of it without a
// value, and knows by that that it can be set.
const holdProperty = "leat.node.hold.commits"

// clusterProperties are those that the cluster keeps, beside what Backend.Configs has.
var clusterProperties = []string{drainingProperty, shardsProperty, obstacleProperty, raftAddressProperty}

// member returns the node that a resource of a broker's config names.
func (c *conn) member(members Membership, name string) (node int32, m Member, err error) {
	n, err := strconv.ParseInt(name, 10, 32)
	if err != nil || strconv.FormatInt(n, 10) != name {
		return 0, Member{}, refuse(InvalidRequest, "%q is not the number of a node", name)
	}
	m, ok := members.Member(int32(n))
	if !ok {
		return 0, Member{}, refuse(BrokerIDNotRegistered, "the cluster has no node %d", n)
	}
	return int32(n), m, nil
}

// limitConfigs are the limits of the listener by Kafka's names.
func (l *Limits) configs() []ConfigValue {
	return []ConfigValue{
		{Name: "connections.max.idle.ms", Value: strconv.FormatInt(l.IdleTimeout.Milliseconds(), 10)},
		{Name: "fetch.max.bytes", Value: strconv.Itoa(l.FetchBytes)},
		{Name: "max.connections", Value: strconv.Itoa(l.Connections)},
		{Name: "max.connections.per.ip", Value: strconv.Itoa(l.ConnectionsPerAddr)},
		{Name: "socket.request.max.bytes", Value: strconv.Itoa(l.RequestBytes)},
	}
}

// StaticConfig is a property that a node is set to where it is configured. def is what it is
// if nothing is said there.
func StaticConfig(name, value, def string) ConfigEntry {
	e := ConfigEntry{Name: name, ReadOnly: true}
	if value != def {
		e.Values = append(e.Values, ConfigValue{name, value, kmsg.ConfigSourceStaticBrokerConfig})
	}
	e.Values = append(e.Values, ConfigValue{name, def, kmsg.ConfigSourceDefaultConfig})
	return e
}

// ownConfigs is what this node is set to, and what consoles ask of a broker's config before
// they show anything.
func (c *conn) ownConfigs() []ConfigEntry {
	own := []ConfigValue{
		{Name: "inter.broker.protocol.version", Value: "4.0"},
		{Name: "node.id", Value: strconv.Itoa(int(c.server.self))},
		{Name: "group.coordinator.rebalance.protocols", Value: "classic,consumer"},
	}
	var all []ConfigEntry
	for _, v := range own {
		e := NewConfigEntry(v.Name, v.Value, kmsg.ConfigSourceStaticBrokerConfig)
		e.ReadOnly = true
		all = append(all, e)
	}
	defaults := (&Limits{}).withDefaults()
	for i, v := range c.server.limits.configs() {
		all = append(all, StaticConfig(v.Name, v.Value, defaults.configs()[i].Value))
	}
	return append(all, c.server.backend.NodeConfig()...)
}

// nodeConfigs tells the properties of a node that a request names, all if wanted is
// empty. Of another node this one only has what the cluster keeps, so all of it must have
// been named: who asks for everything should learn that this is not the node to ask.
func (c *conn) nodeConfigs(name string, wanted []string) ([]ConfigEntry, error) {
	members := c.server.backend.Membership()
	set, err := c.server.backend.Configs(kmsg.ConfigResourceTypeBroker, name)
	if err != nil {
		return nil, err
	}
	if name == "" { // what all nodes have together
		if members != nil {
			set = append(set, NewConfigEntry(factorProperty, strconv.Itoa(members.ReplicationFactor()), kmsg.ConfigSourceDynamicDefaultBrokerConfig))
		}
		return set, nil
	}
	self := name == strconv.Itoa(int(c.server.self))
	known := members != nil && len(wanted) > 0 && !slices.ContainsFunc(wanted, func(p string) bool {
		return !slices.Contains(clusterProperties, p) && properties.Node(p) == nil
	})
	if !self && !known {
		return nil, refuse(InvalidRequest, "this is node %d: it does not know the config of node %q, ask that", c.server.self, name)
	}
	if self {
		set = append(set, c.ownConfigs()...)
		if slices.Contains(wanted, holdProperty) {
			set = append(set, NewConfigEntry(holdProperty, "", kmsg.ConfigSourceDefaultConfig))
		}
	}
	if members != nil {
		_, m, err := c.member(members, name)
		if err != nil && !self { // this one may have been removed, and runs on
			return nil, err
		}
		set = append(set, m.configs()...)
	}
	return set, nil
}

func (m *Member) configs() []ConfigEntry {
	draining := NewConfigEntry(drainingProperty, "false", kmsg.ConfigSourceDefaultConfig)
	if m.Draining {
		draining.Values = append([]ConfigValue{{drainingProperty, "true", kmsg.ConfigSourceDynamicBrokerConfig}}, draining.Values...)
	}
	all := []ConfigEntry{draining}
	for _, v := range []ConfigValue{
		{Name: shardsProperty, Value: strconv.Itoa(m.Shards)}, {Name: obstacleProperty, Value: m.Obstacle}, {Name: raftAddressProperty, Value: m.RaftAddr},
	} {
		e := NewConfigEntry(v.Name, v.Value, kmsg.ConfigSourceStaticBrokerConfig)
		e.ReadOnly = true
		all = append(all, e)
	}
	return all
}

// alterNodes makes a change of what the cluster keeps for all nodes together and does more
// than keep.
func alterNodes(ctx context.Context, members Membership, p ConfigChange, validateOnly bool) error {
	factor, err := strconv.ParseInt(p.Value, 10, 16)
	if p.Op != ConfigSet || err != nil || factor < 1 {
		return refuse(InvalidConfig, "%s can only be set, to a number from 1 on, and not to %q", factorProperty, p.Value)
	}
	if validateOnly {
		return nil
	}
	return members.SetReplicationFactor(ctx, int(factor))
}

// drainNode makes a change of drainingProperty.
func drainNode(ctx context.Context, members Membership, node int32, p ConfigChange, validateOnly bool) error {
	switch {
	case p.Op != ConfigSet && p.Op != ConfigDelete:
		return refuse(InvalidConfig, "%s is not a list, which could be appended to or subtracted from", drainingProperty)
	case p.Op == ConfigSet && p.Value != "true" && p.Value != "false":
		return refuse(InvalidConfig, "%s must be true or false, not %q", drainingProperty, p.Value)
	case validateOnly:
		return nil
	}
	return members.SetDraining(ctx, node, p.Op == ConfigSet && p.Value == "true")
}

// holdCommits makes a change of holdProperty.
func (c *conn) holdCommits(ctx context.Context, name string, a ConfigAlteration) error {
	transactions := c.server.backend.Transactions()
	switch p := a.Changes[0]; {
	case len(a.Changes) > 1 || a.Replace:
		return refuse(InvalidRequest, "%s is not kept: alter it alone, by IncrementalAlterConfigs", holdProperty)
	case name != strconv.Itoa(int(c.server.self)):
		return refuse(InvalidRequest, "this is node %d: %s of node %q is altered there", c.server.self, holdProperty, name)
	case p.Op != ConfigSet || p.Value != "true" && p.Value != "false":
		return refuse(InvalidConfig, "%s can only be set, to true or false, and not to %q", holdProperty, p.Value)
	case a.ValidateOnly || transactions == nil:
		return nil
	}
	return transactions.Hold(ctx, a.Changes[0].Value == "true")
}

// alterNode changes the config of a node, or with an empty name that of all nodes together.
func (c *conn) alterNode(ctx context.Context, name string, a ConfigAlteration) error {
	const kind = kmsg.ConfigResourceTypeBroker
	set, err := c.server.backend.Configs(kind, name)
	if err != nil {
		return err
	}
	// What a node does not have is gone already, as in Kafka: its tool that moves replicas
	// ends by deleting the limits that it may have set.
	a.Changes = slices.DeleteFunc(a.Changes, func(p ConfigChange) bool {
		return p.Op == ConfigDelete && !slices.Contains(clusterProperties, p.Name) && p.Name != factorProperty &&
			(properties.Node(p.Name) != nil || properties.OfNode(p.Name) == nil) &&
			!slices.ContainsFunc(set, func(e ConfigEntry) bool { return e.Name == p.Name })
	})
	members := c.server.backend.Membership()
	var node int32
	switch {
	case name == "":
	case members != nil:
		if node, _, err = c.member(members, name); err != nil {
			return err
		}
	case name != strconv.Itoa(int(c.server.self)):
		return refuse(InvalidRequest, "this Log is standalone: there is one node, %d, and no %q", c.server.self, name)
	}
	if len(a.Changes) == 0 && !a.Replace {
		return nil
	}
	// Who may alter configs may not move replicas by it: that is Alter, as for reassignments.
	moves := slices.ContainsFunc(a.Changes, func(p ConfigChange) bool { return p.Name == factorProperty || p.Name == drainingProperty })
	if members != nil && (moves || c.server.opts.Access == nil) {
		if err := c.authorizeNodes(ctx, members); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(a.Changes, func(p ConfigChange) bool { return p.Name == holdProperty }) {
		return c.holdCommits(ctx, name, a)
	}
	for _, p := range a.Changes {
		if members != nil && (name == "") != (p.Name == factorProperty) || p.Name != factorProperty && p.Name != drainingProperty {
			continue
		}
		switch {
		case members == nil:
			return refuse(InvalidRequest, "%s cannot be altered: this Log is standalone, there is no node that could take the partitions of another", p.Name)
		case len(a.Changes) > 1:
			return refuse(InvalidRequest, "%s moves replicas: alter it alone", p.Name)
		case name == "":
			return alterNodes(ctx, members, p, a.ValidateOnly)
		}
		return drainNode(ctx, members, node, p, a.ValidateOnly)
	}
	return c.server.backend.AlterConfigs(ctx, kind, name, a)
}

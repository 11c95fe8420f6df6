package serve

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/wire/properties"
)

// kafkaConfig is the leat equivalent of a Kafka broker config: a flag of serve, or a topic default.
type kafkaConfig struct {
	flag     string
	unit     string // unit of Kafka's number, if the flag is a duration
	cluster  bool   // applies only to cluster nodes
	property string
	millis   int64 // milliseconds per unit, if the property is in milliseconds; 0 means no conversion
}

// kafkaConfigs lists the configs that map one-to-one. Interdependent configs are handled by
// kafkaBroker, and security configs by SecurityProperties. If a property has several names, the one
// with the smallest unit wins, as in Kafka.
var kafkaConfigs = func() map[string]kafkaConfig {
	all := map[string]kafkaConfig{ // in addition to the broker defaults named in properties.Topics
		"log.retention.hours":   {property: "retention.ms", millis: 60 * 60 * 1000},
		"log.retention.minutes": {property: "retention.ms", millis: 60 * 1000},
		"log.roll.hours":        {property: "segment.ms", millis: 60 * 60 * 1000},
	}
	for _, s := range properties.Settings {
		if s.Name != "" && !s.Joint {
			all[s.Name] = kafkaConfig{flag: s.Flag, unit: s.Unit, cluster: strings.HasPrefix(s.Field, "Cluster.")}
		}
	}
	return all
}()

// findKafkaConfig returns the leat equivalent of a Kafka broker config.
func findKafkaConfig(name string) (kafkaConfig, bool) {
	if c, ok := kafkaConfigs[name]; ok {
		return c, true
	}
	for i := range properties.Topics {
		if p := &properties.Topics[i]; p.Node == name && name != "" && !p.Text {
			return kafkaConfig{property: p.Name}, true
		}
	}
	return kafkaConfig{}, false
}

// fromKafka translates Kafka properties into flag settings. Values that have no flag, and the names
// of ignored settings, are stored in c.
func fromKafka(c *Config, in []settings.Setting, flags *pflag.FlagSet, getenv func(string) string) (_ []settings.Setting, err error) {
	b := newKafkaBroker(c.file, in, flags)
	b.listenerNames = append(b.listenerNames, listenerNames(c.listeners)...)
	if b.isNode {
		b.nodeID, err = c.cluster.resolveNodeID(flags, in, getenv)
		if err != nil {
			return nil, err
		}
	}
	if err := b.readListeners(in); err != nil {
		return nil, err
	}
	defaults := make(map[string]settings.Setting) // topic defaults, by topic property
	for _, s := range in {
		if flags.Lookup(s.Name) != nil || !strings.Contains(s.Name, ".") && s.Name != "listeners" {
			b.out = append(b.out, s)
			continue
		}
		if slices.Contains(kafkaBrokerConfigs, s.Name) {
			if s.Form == settings.Other {
				return nil, s.Problem(b.file, "must be a value")
			}
			selectsProtocols := s.Name == "listeners" || s.Name == "listener.security.protocol.map"
			if selectsProtocols && len(b.list(s.Name)) == 0 {
				return nil, s.Problem(b.file, "%v", settings.ErrEmpty)
			}
			continue
		}
		k, known := findKafkaConfig(s.Name)
		if !known {
			if err := b.other(s); err != nil {
				return nil, err
			}
			continue
		}
		switch {
		case s.Form != settings.Scalar:
			return nil, s.Problem(b.file, "must be a value")
		case k.property != "":
			value, err := k.inProperty(s.Values[0])
			if err != nil && len(s.Unset) == 0 {
				return nil, s.Problem(b.file, "%v", err)
			}
			s.Flag, s.Values = "topic-default", []string{value}
			if other, twice := defaults[k.property]; !twice || kafkaConfigs[other.Name].millis > k.millis {
				defaults[k.property] = s
			}
		case k.cluster && !b.isNode, isNoLimit(s.Values[0]):
			b.unused = append(b.unused, s.Name)
		case k.unit != "":
			b.setFlag(s, k.flag, strings.TrimSpace(s.Values[0])+k.unit)
		default:
			b.setFlag(s, k.flag, s.Values[0])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		b.out = append(b.out, defaults[name])
	}
	for _, step := range []func() error{b.directory, b.listen, b.node, func() error { return b.secure(c) }} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	b.unused = slices.DeleteFunc(b.unused, func(name string) bool { return name == b.mainSetting })
	slices.Sort(b.unused)
	c.unused, c.notes = b.unused, b.notes
	return b.out, nil
}

// isNoLimit reports whether value means unlimited in Kafka. leat always has a limit.
func isNoLimit(value string) bool {
	f, err := strconv.ParseFloat(value, 64)
	return err == nil && (f == -1 || f >= math.MaxInt64)
}

// inProperty converts a broker config value to name=value of the topic property.
func (c *kafkaConfig) inProperty(value string) (string, error) {
	value = strings.TrimSpace(value)
	if c.millis > 1 {
		n, err := strconv.ParseInt(value, 10, 32)
		if err != nil {
			return "", fmt.Errorf("%q must be an integer", value)
		}
		value = "-1"
		if n >= 0 {
			value = strconv.FormatInt(n*c.millis, 10)
		}
	}
	return c.property + "=" + value, nil
}

// kafkaBroker translates the interdependent configs for a broker's identity, listeners and access
// control.
type kafkaBroker struct {
	file     string
	own      map[string]bool             // flags set under their own names, in the file or on the command line
	settings map[string]settings.Setting // those in kafkaBrokerConfigs
	security map[scope]*securitySetting
	near     settings.NearNames

	listenerNames []string // those that --listener configures, in the file or with higher precedence

	// isNode is set if the file or the command line configures a cluster node. A single quorum
	// voter means standalone.
	isNode              bool
	nodeID              uint64 // from any source; 0 if it is unset or invalid
	clients, controller kafkaListener
	// others are the client listeners besides the main one, which mainSetting may have selected.
	others      []kafkaListener
	mainSetting string

	out    []settings.Setting // flag settings
	unused []string           // names of settings without effect
	notes  []string           // warnings about differences from Kafka
}

var kafkaBrokerConfigs = []string{
	"log.dirs", "log.dir", "node.id", "broker.id", "process.roles", "controller.quorum.voters", "controller.quorum.bootstrap.servers",
	"listeners", "advertised.listeners", "controller.listener.names", "listener.security.protocol.map",
}

func newKafkaBroker(file string, in []settings.Setting, flags *pflag.FlagSet) *kafkaBroker {
	b := &kafkaBroker{file: file, own: make(map[string]bool), settings: make(map[string]settings.Setting),
		security: make(map[scope]*securitySetting), near: newNearNames(flags)}
	flags.VisitAll(func(f *pflag.Flag) { b.own[f.Name] = f.Changed })
	for _, s := range in {
		if s.Name == "listener" {
			b.listenerNames = listenerNames(s.Values)
		}
		if flags.Lookup(s.Name) != nil {
			b.own[s.Name] = true
		} else if slices.Contains(kafkaBrokerConfigs, s.Name) {
			b.settings[s.Name] = s
		}
	}
	b.isNode = len(b.list("controller.quorum.voters")) > 1 ||
		slices.ContainsFunc([]string{"node-id", "raft-listen", "raft-advertise", "seeds", "join"}, func(f string) bool { return b.own[f] })
	return b
}

// list returns a config's elements.
func (b *kafkaBroker) list(name string) []string {
	return settings.SplitList(strings.Join(b.settings[name].Values, ","))
}

// setFlag adds a setting for a flag. Errors about the value point to s.
func (b *kafkaBroker) setFlag(s settings.Setting, flag, value string) {
	s.Flag, s.Form, s.Values = flag, settings.Scalar, []string{value}
	b.out = append(b.out, s)
}

// hasFlag reports whether setFlag has set a flag.
func (b *kafkaBroker) hasFlag(flag string) bool {
	return slices.ContainsFunc(b.out, func(s settings.Setting) bool { return s.Flag == flag })
}

func (b *kafkaBroker) problem(name, format string, args ...any) error {
	s := b.settings[name]
	return s.Problem(b.file, format, args...)
}

// other handles a setting that has no flag.
func (b *kafkaBroker) other(s settings.Setting) error {
	if err := b.rejectMisplaced(s); err != nil {
		return err
	}
	if s.Name == "remote.log.storage.system.enable" && s.Form == settings.Scalar && strings.EqualFold(strings.TrimSpace(s.Values[0]), "true") {
		if !b.own["bucket"] {
			b.notes = append(b.notes, s.Name+" has no effect: tiered storage requires --bucket, which replaces Kafka's plugins")
		}
		return nil
	}
	if security, err := b.classify(s); security {
		return err
	}
	if hint := b.near.Hint(s.Name); hint != "" {
		return s.Problem(b.file, "unknown setting%s", hint)
	}
	if strings.HasPrefix(s.Name, "log.retention.") { // ignoring it would delete records after the default time
		return s.Problem(b.file, "unknown setting; set log.retention.hours, log.retention.ms or log.retention.bytes")
	}
	b.unused = append(b.unused, s.Name)
	return nil
}

func (b *kafkaBroker) directory() error {
	for _, name := range []string{"log.dirs", "log.dir"} { // Kafka's precedence
		dirs := b.list(name)
		if len(dirs) > 1 {
			return b.problem(name, "lists %d directories; leat supports only one", len(dirs))
		}
		if len(dirs) == 1 {
			b.setFlag(b.settings[name], "dir", dirs[0])
			break
		}
	}
	return nil
}

// node sets the flags of a cluster node.
func (b *kafkaBroker) node() error {
	if roles := b.list("process.roles"); len(roles) > 0 && !slices.Contains(roles, "broker") {
		return b.problem("process.roles", "must include broker: every leat node is a broker, and the metadata voters are chosen among them")
	}
	if servers := b.list("controller.quorum.bootstrap.servers"); len(servers) > 1 && !b.isNode {
		return b.problem("controller.quorum.bootstrap.servers", "lists several addresses without node ids; use controller.quorum.voters=1@host:port,2@... or --seeds")
	}
	id := "node.id"
	if _, ok := b.settings[id]; !ok {
		id = "broker.id"
	}
	const voters = "controller.quorum.voters"
	switch node := b.list(id); {
	case !b.isNode:
		return nil
	case len(node) == 1:
		b.setFlag(b.settings[id], "node-id", node[0])
	case !b.own["node-id"]:
		if len(b.list(voters)) > 1 {
			b.notes = append(b.notes, voters+" is ignored, because neither node.id nor --node-id is set")
		}
		return nil
	case b.own["seeds"] && (b.own["raft-listen"] || b.own["raft-advertise"]):
		return nil // earlier releases ran with these flags alone, and an upgrade must not move the node
	}
	if b.controller.addr != "" {
		b.setFlag(b.settings["listeners"], "raft-listen", b.controller.addr)
	}
	var seeds []string
	for _, v := range b.list(voters) {
		n, addr, ok := strings.Cut(v, "@")
		if !ok {
			return b.problem(voters, "%q must have the form node@host:port", v)
		}
		if voter, err := strconv.ParseUint(n, 10, 64); err == nil && voter == b.nodeID {
			b.setFlag(b.settings[voters], "raft-advertise", addr)
		}
		seeds = append(seeds, n+"="+addr)
	}
	if len(seeds) > 0 {
		b.setFlag(b.settings[voters], "seeds", strings.Join(seeds, ","))
	}
	return nil
}

// secure applies the settings that classify has collected.
func (b *kafkaBroker) secure(c *Config) (err error) {
	b.pass("", "delete.topic.enable", "delete-topics")
	if err := b.checkController(); err != nil {
		return err
	}
	usesTLS := b.clients.tls || b.own["tls-cert"]
	authenticates, err := b.secureListener(usesTLS, &c.tls, &c.access)
	if err != nil {
		return err
	}
	c.kafkaListeners, err = b.translateOthers()
	if err != nil {
		return err
	}
	return b.accountForUnread(usesTLS, authenticates)
}

// secureListener applies the settings of b.clients, and reports whether they enable access control.
func (b *kafkaBroker) secureListener(usesTLS bool, t *TLS, a *accessConfig) (authenticates bool, err error) {
	if err := b.limitConnections(); err != nil {
		return false, err
	}
	certificates := false
	if usesTLS {
		certificates, err = b.readTLS(t)
		if err != nil {
			return false, err
		}
	}
	return b.readAccess(a, certificates)
}

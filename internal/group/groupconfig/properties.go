package groupconfig

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// Resource identifies the stored properties of a group.
func Resource(group string) raftmeta.Resource {
	return raftmeta.Resource{Kind: raftmeta.ResourceGroup, Name: group}
}

// FindProperty looks up a Kafka group property.
func FindProperty(name, value string) (*properties.Property, error) {
	if p := properties.Group(name); p != nil {
		return p, nil
	}
	return nil, &engine.ConfigError{Property: name, Value: value, Rule: "unknown group property"}
}

// Timers names the group properties for the session timeout and heartbeat interval of one kind of
// member. The defaults of both kinds are those of Config.
type Timers struct{ session, heartbeat string }

// The timers of consumer groups and of share groups.
var (
	ConsumerTimers = Timers{properties.SessionTimeout, properties.HeartbeatInterval}
	ShareTimers    = Timers{properties.ShareSessionTimeout, properties.ShareHeartbeatInterval}
)

// Parse returns a group's own values; 0 means not set.
func (t Timers) Parse(set map[string]string) (session, heartbeat time.Duration) {
	if len(set) == 0 {
		return 0, 0
	}
	millis := func(name string) time.Duration {
		n, _ := strconv.ParseInt(set[name], 10, 64) // validated before it was stored
		return time.Duration(n) * time.Millisecond
	}
	return millis(t.session), millis(t.heartbeat)
}

// Check returns a *engine.ConfigError if a group's own values are invalid.
func (t Timers) Check(c *Config, set map[string]string) error {
	session, heartbeat := t.Parse(set)
	_, ownSession := set[t.session]
	_, ownHeartbeat := set[t.heartbeat]
	if ownSession && (session < SessionTimeoutMin || session > SessionTimeoutMax) {
		return &engine.ConfigError{Property: t.session, Value: set[t.session],
			Rule: fmt.Sprintf("must be from %d to %d", SessionTimeoutMin.Milliseconds(), SessionTimeoutMax.Milliseconds())}
	}
	if ownHeartbeat && heartbeat < heartbeatMin {
		return &engine.ConfigError{Property: t.heartbeat, Value: set[t.heartbeat],
			Rule: fmt.Sprintf("must be at least %d", heartbeatMin.Milliseconds())}
	}
	session, heartbeat = cmp.Or(session, c.SessionTimeout), cmp.Or(heartbeat, c.HeartbeatInterval)
	if (ownSession || ownHeartbeat) && heartbeat >= session {
		return &engine.ConfigError{Property: t.heartbeat, Value: strconv.FormatInt(heartbeat.Milliseconds(), 10),
			Rule: fmt.Sprintf("must be less than %s, which is %d", t.session, session.Milliseconds())}
	}
	return nil
}

// Settings returns a group's own timers in the coordinator's form. The caller adds the offsets retention.
func (c *Config) Settings(set map[string]string) coordinator.GroupSettings {
	var s coordinator.GroupSettings
	s.SessionTimeout, s.HeartbeatInterval = ConsumerTimers.Parse(set)
	// Versions without share groups accepted any positive values, so they are clamped instead of checked.
	if session, heartbeat := ShareTimers.Parse(set); session != 0 || heartbeat != 0 {
		session = min(max(cmp.Or(session, c.SessionTimeout), SessionTimeoutMin), SessionTimeoutMax)
		heartbeat = max(cmp.Or(heartbeat, c.HeartbeatInterval), heartbeatMin)
		if heartbeat >= session {
			heartbeat = session / 3
		}
		s.ShareSessionTimeout, s.ShareHeartbeatInterval = session, heartbeat
	}
	return s
}

// Entries describes each property of a group: its own value, the Log's value and the default.
func (c *Config) Entries(set map[string]string) []kafkatype.ConfigEntry {
	unset := Config{}.WithDefaults()
	node := map[string][2]time.Duration{ // the Log's value and the default
		properties.SessionTimeout:         {c.SessionTimeout, unset.SessionTimeout},
		properties.HeartbeatInterval:      {c.HeartbeatInterval, unset.HeartbeatInterval},
		properties.ShareSessionTimeout:    {c.SessionTimeout, unset.SessionTimeout},
		properties.ShareHeartbeatInterval: {c.HeartbeatInterval, unset.HeartbeatInterval},
	}
	all := make([]kafkatype.ConfigEntry, 0, len(properties.Groups))
	for i := range properties.Groups {
		p := &properties.Groups[i]
		var e kafkatype.ConfigEntry
		if d, ok := node[p.Name]; ok {
			e = kafkatype.StaticConfig(p.Node, strconv.FormatInt(d[0].Milliseconds(), 10), strconv.FormatInt(d[1].Milliseconds(), 10))
		} else {
			e = kafkatype.NewConfigEntry(p.Node, p.Default, kmsg.ConfigSourceDefaultConfig)
		}
		e.Name, e.ReadOnly = p.Name, false
		if value, ok := set[p.Name]; ok {
			e.Values = append([]kafkatype.ConfigValue{{Name: p.Name, Value: value, Source: kmsg.ConfigSourceGroupConfig}}, e.Values...)
		}
		all = append(all, e)
	}
	return all
}

package topicconfig

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Properties returns every topic property under its Kafka name, with defaults for those that c does
// not set. The caller owns the map.
func (c Config) Properties() map[string]string {
	c = c.WithDefaults()
	m := make(map[string]string, len(fields))
	for i := range fields {
		m[fields[i].name] = fields[i].show(&c)
	}
	return m
}

// SetProperty sets the field for the Kafka property name. value is in Kafka's format; surrounding
// whitespace is ignored. Values that Kafka accepts but the field cannot represent are rounded: 0
// becomes 1 byte or 1 ms, and durations above 292 years become Forever.
//
// It returns a ConfigError and leaves c unchanged for an invalid value, an unknown property, or
// a Kafka property that does not apply to leat. The last also matches ErrUnusedProperty, so that
// callers importing a Kafka config can skip it. Cross-field rules are checked when the config is
// used.
func (c *Config) SetProperty(name, value string) error {
	if name == "flush.messages" || name == "flush.ms" { // every value is satisfied, so they need no field
		return new(Config).SetKafkaProperty(name, value)
	}
	p, err := find(name, value)
	if err != nil {
		return err
	}
	if !p.set(c, strings.TrimSpace(value)) {
		return &engine.ConfigError{Property: name, Value: value, Rule: p.rule}
	}
	return nil
}

// ResetProperty zeroes the field for the Kafka property name, so that it inherits again. For a name
// without a field it returns the same errors as SetProperty.
func (c *Config) ResetProperty(name string) error {
	p, err := find(name, "")
	if err != nil {
		return err
	}
	p.inherit(c, nil)
	return nil
}

// Given returns the properties that c sets explicitly. The caller owns the map.
func (c Config) Given() map[string]string {
	m := make(map[string]string)
	for i := range fields {
		p := &fields[i]
		without := c
		p.inherit(&without, nil)
		if without != c {
			m[p.name] = p.show(&c)
		}
	}
	return m
}

// HasField reports whether name corresponds to a Config field.
func HasField(name string) bool {
	return slices.ContainsFunc(fields, func(p property) bool { return p.name == name })
}

func find(name, value string) (*property, error) {
	for i := range fields {
		if fields[i].name == name {
			return &fields[i], nil
		}
	}
	// Properties for segment files and the page cache have no effect in leat.
	// Reject them instead of ignoring them, so that no program relies on them.
	if p := properties.Topic(name); p != nil && p.Text {
		return nil, &engine.ConfigError{Property: name, Value: value, Rule: engine.RuleUnused}
	}
	return nil, &engine.ConfigError{Property: name, Value: value, Rule: RuleUnknown}
}

// RuleUnknown is the Rule of the ConfigError for a name that is not a topic property.
const RuleUnknown = "unknown topic property"

// property maps a Kafka property to its Config field.
type property struct {
	name string
	rule string // describes the valid values

	// set parses the value and stores it, or returns false and changes nothing.
	set func(c *Config, value string) bool
	// show formats the field as Kafka does. Invalid and zero values get any readable form.
	show func(c *Config) string
	// valid reports whether the field is zero or has an allowed value.
	valid func(c *Config) bool
	// inherit copies the parent's field if c's is zero. With a nil parent it zeroes the field.
	inherit func(c, parent *Config)
	// keepsZero means that a Kafka client that sets the zero value reads it back as set; see Texts.
	keepsZero bool
}

// fields lists the properties of Config in field order.
var fields = append([]property{
	enumProperty("cleanup.policy", cleanupPolicyNames, func(c *Config) *CleanupPolicy { return &c.CleanupPolicy }).
		withAlias("delete,compact", "compact,delete"),
	millisProperty("retention.ms", 0, millisForeverMinus, func(c *Config) *time.Duration { return &c.Retention }),
	numberProperty("retention.bytes", 1, math.MaxInt64, true, func(c *Config) *int64 { return &c.RetentionBytes }).
		withAnyNumber(),
	numberProperty("max.message.bytes", 1, MessageBytesMax, false, func(c *Config) *int { return &c.MaxMessageBytes }),
	millisProperty("min.compaction.lag.ms", 0, millisAtOnce, func(c *Config) *time.Duration { return &c.MinCompactionLag }),
	millisProperty("max.compaction.lag.ms", 1, millisForeverMax, func(c *Config) *time.Duration { return &c.MaxCompactionLag }),
	millisProperty("segment.ms", 1, millisForeverMax, func(c *Config) *time.Duration { return &c.SegmentAge }),
	numberProperty("segment.bytes", 1, math.MaxInt32, false, func(c *Config) *int64 { return &c.SegmentBytes }),
	millisProperty("delete.retention.ms", 0, millisAtOnce, func(c *Config) *time.Duration { return &c.DeleteRetention }),
	ratioProperty("min.cleanable.dirty.ratio", func(c *Config) *float64 { return &c.MinCleanableDirtyRatio }),
	enumProperty("compression.type", compressionNames, func(c *Config) *Compression { return &c.Compression }),
	enumProperty("message.timestamp.type", timestampTypeNames, func(c *Config) *TimestampType { return &c.TimestampType }),
	millisProperty("message.timestamp.before.max.ms", 0, millisForeverMax, func(c *Config) *time.Duration { return &c.MessageTimestampBeforeMax }),
	millisProperty("message.timestamp.after.max.ms", 0, millisForeverMax, func(c *Config) *time.Duration { return &c.MessageTimestampAfterMax }),
	numberProperty("min.insync.replicas", 1, minInSyncReplicasMax, false, func(c *Config) *int { return &c.MinInSyncReplicas }),
	numberProperty("leat.dedicated.shards", 1, ShardsMax, true, func(c *Config) *int { return &c.DedicatedShards }).
		withRule("must be an integer from 1 to 1024, or -1 for none"),
	boolProperty(TableProperty, func(c *Config) *bool { return &c.Table }),
	millisProperty(RowTTLProperty, 1, millisForeverMinus, func(c *Config) *time.Duration { return &c.RowTTL }).
		offByDefault().
		withRule("must be a whole number of milliseconds, 0 for no expiry, or -1 to expire only rows with their own TTL"),
}, remoteFields...)

const (
	TableProperty  = "leat.table"
	RowTTLProperty = "leat.row.ttl.ms"
)

// MillisMax is the longest finite time.Duration in whole milliseconds, about 292 years.
const MillisMax = int64(math.MaxInt64 / time.Millisecond)

// millisKind selects the special value that a duration accepts in addition to 1 ms to MillisMax.
type millisKind uint8

const (
	millisAtOnce       millisKind = iota // AtOnce, written 0
	millisForeverMinus                   // Forever, written -1
	millisForeverMax                     // Forever, written as math.MaxInt64
)

// special returns k's special duration and its Kafka representation.
func (k millisKind) special() (time.Duration, int64) {
	switch k {
	case millisForeverMinus:
		return Forever, -1
	case millisForeverMax:
		return Forever, math.MaxInt64
	default:
		return AtOnce, 0
	}
}

// millisProperty returns a duration property for which Kafka accepts lo milliseconds or more.
func millisProperty(name string, lo int64, kind millisKind, field func(*Config) *time.Duration) property {
	special, written := kind.special()
	rule := "must be a whole number of milliseconds, at least 0"
	if special == Forever { // do not suggest 0, which in a field means "inherit"
		rule = fmt.Sprintf("must be a whole number of milliseconds, at least 1, or %d for no limit", written)
	}
	return property{
		name: name,
		rule: rule,
		set: func(c *Config, value string) bool {
			n, err := strconv.ParseInt(value, 10, 64)
			switch {
			case err != nil || n < lo && n != written:
				return false
			case n == written || n > MillisMax && special == Forever:
				*field(c) = special
			default:
				*field(c) = time.Duration(min(max(n, 1), MillisMax)) * time.Millisecond
			}
			return true
		},
		show: func(c *Config) string {
			d := *field(c)
			switch {
			case d == special:
				return strconv.FormatInt(written, 10)
			case d%time.Millisecond != 0:
				return d.String()
			}
			return strconv.FormatInt(d.Milliseconds(), 10)
		},
		valid: func(c *Config) bool {
			d := *field(c)
			return d == 0 || d == special || (d > 0 && d%time.Millisecond == 0)
		},
		inherit: inheritField(field),
	}
}

// withRule returns p with its rule text replaced.
func (p property) withRule(rule string) property {
	p.rule = rule
	return p
}

// offByDefault makes a zero field mean "off" instead of "inherit", and makes set accept 0 for it.
func (p property) offByDefault() property {
	set, inherit := p.set, p.inherit
	p.inherit = func(c, parent *Config) {
		if parent == nil {
			inherit(c, nil)
		}
	}
	p.set = func(c *Config, v string) bool {
		if n, err := strconv.ParseInt(v, 10, 64); err != nil || n != 0 {
			return set(c, v)
		}
		inherit(c, nil)
		return true
	}
	return p
}

// withAnyNumber makes set accept any integer, as Kafka does for sizes: 0 becomes 1, and negative
// values become Unlimited.
func (p property) withAnyNumber() property {
	set := p.set
	p.set = func(c *Config, v string) bool {
		n, err := strconv.ParseInt(v, 10, 64)
		if n <= 0 && err == nil {
			v = "1"
			if n < 0 {
				v = "-1"
			}
		}
		return set(c, v)
	}
	return p.withRule("must be an integer, or -1 for no limit")
}

// numberProperty returns an integer property in [lo, hi], where lo > 0. If unlimited is set, it
// also accepts Unlimited.
func numberProperty[N int | int64](name string, lo, hi int64, unlimited bool, field func(*Config) *N) property {
	rule := fmt.Sprintf("must be an integer from %d to %d", lo, hi)
	if unlimited {
		rule += fmt.Sprintf(", or %d for no limit", Unlimited)
	}
	allowed := func(n int64) bool { return (n >= lo && n <= hi) || (unlimited && n == Unlimited) }
	return property{
		name: name,
		rule: rule,
		set: func(c *Config, value string) bool {
			n, err := strconv.ParseInt(value, 10, 64)
			if err != nil || !allowed(n) {
				return false
			}
			*field(c) = N(n)
			return true
		},
		show:    func(c *Config) string { return strconv.FormatInt(int64(*field(c)), 10) },
		valid:   func(c *Config) bool { n := int64(*field(c)); return n == 0 || allowed(n) },
		inherit: inheritField(field),
	}
}

// boolProperty returns a property that is not inherited.
func boolProperty(name string, field func(*Config) *bool) property {
	return property{
		name: name,
		rule: "must be true or false",
		set: func(c *Config, value string) bool {
			on := strings.EqualFold(value, "true")
			if !on && !strings.EqualFold(value, "false") {
				return false
			}
			*field(c) = on
			return true
		},
		show:  func(c *Config) string { return strconv.FormatBool(*field(c)) },
		valid: func(*Config) bool { return true },
		inherit: func(c, parent *Config) {
			if parent == nil {
				*field(c) = false
			}
		},
	}
}

// keepingZero returns p with keepsZero set.
func (p property) keepingZero() property {
	p.keepsZero = true
	return p
}

// ratioProperty returns a property in [0, 1]. The field stores 0 as -1.
func ratioProperty(name string, field func(*Config) *float64) property {
	return property{
		name: name,
		rule: "must be a number from 0 to 1",
		set: func(c *Config, value string) bool {
			f, err := strconv.ParseFloat(value, 64)
			if err != nil || !(f >= 0 && f <= 1) { // also rejects NaN
				return false
			}
			if f == 0 {
				f = -1
			}
			*field(c) = f
			return true
		},
		show: func(c *Config) string {
			f := *field(c)
			if f == -1 {
				f = 0
			}
			return strconv.FormatFloat(f, 'g', -1, 64)
		},
		valid:   func(c *Config) bool { f := *field(c); return f == -1 || (f >= 0 && f <= 1) },
		inherit: inheritField(field),
	}
}

func enumProperty[E ~uint8](name string, names []string, field func(*Config) *E) property {
	return property{
		name: name,
		rule: enumRule(names),
		set: func(c *Config, value string) bool {
			i := slices.Index(names, value)
			if i <= 0 { // "default" is not a valid value
				return false
			}
			*field(c) = E(i)
			return true
		},
		show:    func(c *Config) string { return EnumString(names, *field(c)) },
		valid:   func(c *Config) bool { return int(*field(c)) < len(names) },
		inherit: inheritField(field),
	}
}

// withAlias makes set accept alias in place of value, and ignore spaces in lists.
func (p property) withAlias(alias, value string) property {
	set := p.set
	p.set = func(c *Config, v string) bool {
		v = strings.ReplaceAll(v, " ", "")
		if v == alias {
			v = value
		}
		return set(c, v)
	}
	return p
}

func inheritField[T comparable](field func(*Config) *T) func(c, parent *Config) {
	return func(c, parent *Config) {
		var zero T
		f := field(c)
		switch {
		case parent == nil:
			*f = zero
		case *f == zero:
			*f = *field(parent)
		}
	}
}

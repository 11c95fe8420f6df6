package policy

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// Policy holds the settings that govern deletion. Its fields mirror those of leat.Config, and a zero field is unset.
type Policy struct {
	// Topics also has the defaults that do not govern deletion, which are not stored.
	Topics                                 topicconfig.Config
	OffsetsRetention, ProducerIDExpiration time.Duration
	// Of the intervals, only whether they are negative is stored. Their length only paces the work.
	RetentionInterval, CompactionInterval time.Duration
}

// OffsetsRetentionMinutes returns Kafka's offsets.retention.minutes, rounded up. Kafka has no value for
// an unlimited retention other than its maximum.
func (p *Policy) OffsetsRetentionMinutes() int64 {
	if p.OffsetsRetention <= 0 {
		return math.MaxInt32
	}
	return int64((p.OffsetsRetention-1)/time.Minute) + 1
}

// setting is one stored field of Policy.
type setting struct {
	name string
	// field is the field of leat.Config with its flag, and builtin the stored form of its default, if it has one.
	field, builtin string
	// get returns the field's stored form, and whether it is set.
	get func(*Policy) (value string, set bool)
	// put is the inverse of get. The empty value selects the built-in default.
	put func(p *Policy, value string) error
	// keeps ranks values: a higher one keeps all that a lower one keeps. It is nil if there is no such order.
	keeps func(*Policy) float64
}

const (
	retention        = "retention.ms"
	offsetsRetention = "offsets.retention"
	retentionChecks  = "retention.checks"
	compactionChecks = "compaction.checks"
	off              = "off"
)

var settings = []setting{
	topicSetting("cleanup.policy", nil),
	topicSetting(retention, func(c topicconfig.Config) float64 { return limit(c.Retention) }),
	topicSetting("retention.bytes", func(c topicconfig.Config) float64 { return limit(c.RetentionBytes) }),
	topicSetting("local.retention.ms", func(c topicconfig.Config) float64 { return limit(c.LocalRetention) }),
	topicSetting("local.retention.bytes", func(c topicconfig.Config) float64 { return limit(c.LocalRetentionBytes) }),
	topicSetting("delete.retention.ms", func(c topicconfig.Config) float64 { return limit(c.DeleteRetention) }),
	topicSetting("min.compaction.lag.ms", func(c topicconfig.Config) float64 { return limit(c.MinCompactionLag) }),
	topicSetting("max.compaction.lag.ms", func(c topicconfig.Config) float64 { return limit(c.MaxCompactionLag) }),
	topicSetting("segment.ms", func(c topicconfig.Config) float64 { return limit(c.SegmentAge) }),
	topicSetting("segment.bytes", func(c topicconfig.Config) float64 { return limit(c.SegmentBytes) }),
	topicSetting("min.cleanable.dirty.ratio", func(c topicconfig.Config) float64 { return c.MinCleanableDirtyRatio }),
	// Retention counts from the timestamp, and ignores one that is too far ahead.
	topicSetting("message.timestamp.type", nil),
	topicSetting("message.timestamp.after.max.ms", nil),
	durationSetting(offsetsRetention, func(p *Policy) *time.Duration { return &p.OffsetsRetention }, func(p *Policy) float64 { return limit(p.OffsetsRetention) }).
		shownAs("Groups.OffsetsRetention, --offsets-retention", topicconfig.Forever.String()),
	durationSetting("producer.id.expiration", func(p *Policy) *time.Duration { return &p.ProducerIDExpiration }, nil).
		shownAs("ProducerIDExpiration, --producer-id-expiration", defaultProducerIDExpiration.String()),
	checksSetting(retentionChecks, func(p *Policy) *time.Duration { return &p.RetentionInterval }),
	checksSetting(compactionChecks, func(p *Policy) *time.Duration { return &p.CompactionInterval }),
}

// limit ranks a duration or size. It is unlimited if it is -1, or unset without a built-in default.
func limit[N ~int64](n N) float64 {
	if n == -1 || n == 0 {
		return math.Inf(1)
	}
	return float64(n)
}

func topicSetting(name string, keeps func(topicconfig.Config) float64) setting {
	s := setting{
		name: name,
		get: func(p *Policy) (string, bool) {
			value, set := p.Topics.Given()[name]
			return value, set
		},
		put: func(p *Policy, value string) error {
			if value == "" {
				return p.Topics.ResetProperty(name)
			}
			return p.Topics.SetProperty(name, value)
		},
	}
	if keeps != nil {
		s.keeps = func(p *Policy) float64 { return keeps(p.Topics.WithDefaults()) }
	}
	return s.shownAs("TopicDefaults."+topicconfig.FieldName(name)+", --topic-default", topicconfig.Config{}.Properties()[name])
}

func (s setting) shownAs(field, builtin string) setting {
	s.field, s.builtin = field, builtin
	return s
}

func durationSetting(name string, field func(*Policy) *time.Duration, keeps func(*Policy) float64) setting {
	return setting{
		name: name,
		get:  func(p *Policy) (string, bool) { return field(p).String(), *field(p) != 0 },
		put: func(p *Policy, value string) (err error) {
			*field(p), err = time.ParseDuration(cmp.Or(value, "0"))
			return err
		},
		keeps: keeps,
	}
}

func checksSetting(name string, interval func(*Policy) *time.Duration) setting {
	return setting{
		name: name,
		get: func(p *Policy) (string, bool) {
			if *interval(p) < 0 && *interval(p) != seam.OnDemand {
				return off, true
			}
			return "", *interval(p) > 0
		},
		put: func(p *Policy, value string) error {
			if value != "" && *interval(p) >= 0 {
				*interval(p) = -time.Millisecond
			}
			return nil
		},
		keeps: func(p *Policy) float64 { return -float64(*interval(p)) },
	}
}

// unset returns what is stored if nobody has chosen a value. Releases up to 0.6.0 read a missing retention as 7 days, so an
// older node or a rollback would delete what this release keeps.
func (s *setting) unset() string {
	if s.name == retention || s.name == offsetsRetention {
		return s.builtin
	}
	return ""
}

// rank applies keeps to a stored value. A value that this version cannot parse ranks highest.
func (s *setting) rank(value string) float64 {
	var p Policy
	if s.put(&p, value) != nil {
		return math.Inf(1)
	}
	return s.keeps(&p)
}

// with returns p with its stored settings taken from r. If r has an invalid value, the result deletes nothing.
func (p Policy) with(r record) (_ Policy, err error) {
	for _, s := range settings {
		value := r[s.name]
		if _, set := s.get(&p); !set && value == s.unset() {
			value = "" // so that Kafka's tools show it as the default
		}
		if invalid := s.put(&p, value); invalid != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", s.name, invalid))
		}
	}
	if err != nil {
		p.Topics.Retention, p.Topics.RetentionBytes, p.OffsetsRetention = topicconfig.Forever, topicconfig.Unlimited, topicconfig.Forever
		p.RetentionInterval, p.CompactionInterval = -time.Millisecond, -time.Millisecond
	}
	return p, err
}

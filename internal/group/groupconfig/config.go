package groupconfig

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/engine"
)

// Config has the same fields as the root package's GroupsConfig, which documents them.
type Config struct {
	OffsetsPartitions                    int
	SessionTimeout                       time.Duration
	HeartbeatInterval                    time.Duration
	MaxMembers                           int
	InitialRebalanceDelay                time.Duration
	MinSessionTimeout, MaxSessionTimeout time.Duration
	OffsetsRetention                     time.Duration
}

// forever is the OffsetsRetention that keeps offsets without a limit.
const forever time.Duration = -1

const (
	defaultOffsetsPartitions = 50
	offsetsPartitionsMax     = 1000

	// DefaultSessionTimeout is the default of Config.SessionTimeout.
	DefaultSessionTimeout    = 45 * time.Second
	defaultHeartbeatInterval = 5 * time.Second
	// SessionTimeoutMin and SessionTimeoutMax limit the session timeout of an in-process member.
	SessionTimeoutMin = time.Second
	SessionTimeoutMax = 30 * time.Minute
	// heartbeatMin is the shortest heartbeat interval that a group config may set.
	heartbeatMin = 100 * time.Millisecond

	defaultClassicSessionTimeoutMin = 6 * time.Second
	defaultClassicSessionTimeoutMax = 30 * time.Minute
)

// WithDefaults fills in the fields that the Log itself uses. The coordinator defaults the rest.
func (c Config) WithDefaults() Config {
	c.OffsetsPartitions = cmp.Or(c.OffsetsPartitions, defaultOffsetsPartitions)
	c.SessionTimeout = cmp.Or(c.SessionTimeout, DefaultSessionTimeout)
	c.HeartbeatInterval = cmp.Or(c.HeartbeatInterval, defaultHeartbeatInterval)
	c.MinSessionTimeout = cmp.Or(c.MinSessionTimeout, defaultClassicSessionTimeoutMin)
	c.MaxSessionTimeout = cmp.Or(c.MaxSessionTimeout, defaultClassicSessionTimeoutMax)
	return c
}

// Validate returns a *engine.ConfigError for the first invalid field.
func (c Config) Validate() error {
	bad := func(field, value, rule string) error {
		return &engine.ConfigError{Property: "Groups." + field, Value: value, Rule: rule}
	}
	c = c.WithDefaults()
	switch {
	case c.OffsetsPartitions < 0 || c.OffsetsPartitions > offsetsPartitionsMax:
		return bad("OffsetsPartitions", strconv.Itoa(c.OffsetsPartitions), "must be from 1 to 1000")
	case c.SessionTimeout < 0:
		return bad("SessionTimeout", c.SessionTimeout.String(), "must not be negative")
	case c.HeartbeatInterval < 0:
		return bad("HeartbeatInterval", c.HeartbeatInterval.String(), "must not be negative")
	case c.MaxMembers < 0:
		return bad("MaxMembers", strconv.Itoa(c.MaxMembers), "must not be negative")
	case c.MinSessionTimeout < 0:
		return bad("MinSessionTimeout", c.MinSessionTimeout.String(), "must not be negative")
	case c.MaxSessionTimeout < 0:
		return bad("MaxSessionTimeout", c.MaxSessionTimeout.String(), "must not be negative")
	case c.OffsetsRetention < 0 && c.OffsetsRetention != forever:
		return bad("OffsetsRetention", c.OffsetsRetention.String(), "must be positive or Forever")
	case c.HeartbeatInterval >= c.SessionTimeout:
		return bad("HeartbeatInterval", c.HeartbeatInterval.String(), fmt.Sprintf("must be less than the session timeout, %v", c.SessionTimeout))
	case c.MinSessionTimeout < time.Millisecond || c.MinSessionTimeout > c.MaxSessionTimeout:
		return bad("MinSessionTimeout", c.MinSessionTimeout.String(), fmt.Sprintf("must be from 1 ms to MaxSessionTimeout (--group-max-session-timeout), %v", c.MaxSessionTimeout))
	case c.MaxSessionTimeout > math.MaxInt32*time.Millisecond:
		return bad("MaxSessionTimeout", c.MaxSessionTimeout.String(), "must be at most 24 days")
	}
	return nil
}

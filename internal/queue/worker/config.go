package worker

import (
	"fmt"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

const workersMax = 100_000

// Config holds the settings of one worker. The root package's WorkOption functions document them.
type Config struct {
	Workers         int
	JobTimeout      time.Duration
	ShutdownTimeout time.Duration
	Priority        bool
	// Rate is nil without a limit.
	Rate *Rate
}

// DefaultConfig returns the settings of a worker without options.
func DefaultConfig() Config {
	return Config{Workers: 16, JobTimeout: 10 * time.Minute, ShutdownTimeout: 10 * time.Second}
}

func (c Config) validate() error {
	switch {
	case c.Workers < 1 || c.Workers > workersMax:
		return &engine.ConfigError{Property: "WithWorkers", Value: strconv.Itoa(c.Workers), Rule: "must be from 1 to 100000"}
	case c.JobTimeout < time.Millisecond && c.JobTimeout != topicconfig.Forever:
		return &engine.ConfigError{Property: "WithJobTimeout", Value: c.JobTimeout.String(), Rule: "must be at least 1 ms, or Forever"}
	case c.ShutdownTimeout < 0 && c.ShutdownTimeout != topicconfig.Forever:
		return &engine.ConfigError{Property: "WithShutdownTimeout", Value: c.ShutdownTimeout.String(), Rule: "must not be negative, or be Forever"}
	case c.Rate != nil && !(c.Rate.PerSecond > 0 && c.Rate.PerSecond <= rateMax && c.Rate.Burst >= 1):
		return &engine.ConfigError{Property: "WithRateLimit", Value: fmt.Sprint(c.Rate.PerSecond, ", ", c.Rate.Burst),
			Rule: "must have a rate above 0 and up to 1e9, and a burst of at least 1"}
	}
	return nil
}

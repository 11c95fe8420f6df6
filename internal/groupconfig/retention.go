package groupconfig

import (
	"math"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/raftmeta"
)

// Retention returns c.OffsetsRetention if that is set, else the value restored from a backup, else the default.
func (c *Config) Retention(configs engine.Configs) (d time.Duration, isDefault bool) {
	if c.OffsetsRetention != 0 {
		return c.OffsetsRetention, false
	}
	restored := configs.Configured(raftmeta.Resource{Kind: raftmeta.ResourceNode})[properties.RestoredOffsetsRetention]
	if restored == "" {
		return properties.DefaultOffsetsRetention, true
	}
	const limit = math.MaxInt64 / int64(time.Minute)
	minutes, err := strconv.ParseInt(restored, 10, 64)
	if err != nil || minutes < 0 || minutes > limit {
		minutes = limit
	}
	return time.Duration(minutes) * time.Minute, false
}

// RetentionMinutes returns Retention as Kafka's offsets.retention.minutes, rounded up. Kafka has no value for
// an unlimited retention other than its maximum.
func (c *Config) RetentionMinutes(configs engine.Configs) int64 {
	d, _ := c.Retention(configs)
	if d == forever {
		return math.MaxInt32
	}
	return int64((d-1)/time.Minute) + 1
}

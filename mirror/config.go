package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/leatlog/leat"
)

// Config configures a [Mirror]. Name and Topics are required.
type Config struct {
	// Name identifies the mirror's progress, and must stay the same across restarts. It has up to 200 letters, digits,
	// '.', '_' and '-'. Mirrors need different names unless they have the same source and the same target. A clone
	// of a data directory is another Log, so take the name from the device, not from its image; see [ErrNameInUse].
	Name string

	// Topics maps source topics to target topics. An empty target stands for the name of the source topic.
	//
	// A missing target topic is created with the source's partition count, cleanup.policy and leat.table, and a
	// max.message.bytes that leaves room for the origin header. It keeps records at least as long as the source.
	//
	// With equal partition counts, a record keeps its partition number, and the mirror adds the source's new partitions
	// to the target. Otherwise, and always in a table, the key selects the partition.
	Topics map[string]string

	// ExactlyOnce copies in transactions, so that read_committed consumers of the target see each record once. By
	// default, a crash can repeat up to 4 MiB.
	//
	// A mirror that is cut off during a transaction blocks the read_committed consumers of its target partitions
	// until the transaction times out, after 10 s. That timeout grows for a while if a record needs longer to cross the link.
	ExactlyOnce bool

	// DeleteAfter, if positive, deletes source records this long after their copy, whatever their timestamps. With
	// unlimited retention, the source then keeps every record until the target has it. Records that Map or a reset of
	// the group has skipped are deleted too. It is an error for a compacted topic.
	//
	// It waits for the first unfinished job of each queue that reads the topic, even a delayed one, but not for consumers
	// or other mirrors. On a [Remote] source, it finds only the queues that the mirror may describe.
	//
	// The time counts across restarts. Downtime counts after a grace period of an hour, and a step of the wall clock
	// never. While the source's disk is full, copied records are deleted sooner, oldest first.
	//
	// If the target has deleted copies early, the source records stay; see [ErrTargetRetention]. To notice that on a Kafka
	// target with a shorter retention, they wait for two of its retention checks, or up to a day if the mirror may not
	// describe the brokers' configs.
	DeleteAfter time.Duration

	// IgnoreTargetRetention copies records that the target will delete on arrival, and lets DeleteAfter delete them
	// from the source. Set it for a target that is meant to have only recent records.
	IgnoreTargetRetention bool

	// BytesPerSecond, if positive, limits the rate of keys, values and headers, before compression.
	BytesPerSecond int64

	// PollInterval, if positive, reduces the traffic on a metered link. It is the shortest time between the
	// periodic checks of a [Remote] endpoint, and at most 5 minutes. Records are still copied at once, but new
	// partitions and changed configs are noticed later. With a Remote source, the successor of a mirror that has
	// crashed waits for three intervals, or three minutes at most.
	PollInterval time.Duration

	// Map, if not nil, is called for each record, and drops it by returning false. It may change Key, Value, Headers
	// and Timestamp; the other fields give the record's place in the source. Origin headers are kept in any case. It
	// must not retain or later change r or its slices. An error or a panic pauses the partition before the record, with
	// a [RecordError].
	//
	// Map runs on one goroutine, and can be called again for a record. While it blocks, no partition is copied, and
	// Run does not return. A mirror with Map refuses a target topic with event streams.
	Map func(r *leat.Record) (keep bool, err error)

	// Logger receives faults and changes of role. The default is [slog.Default].
	Logger *slog.Logger
}

var (
	validName  = regexp.MustCompile(`^[A-Za-z0-9._-]{1,200}$`)
	validTopic = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)
)

func (c Config) withDefaults() Config {
	c.Logger = cmp.Or(c.Logger, slog.Default()).With("mirror", c.Name)
	c.Topics = maps.Clone(c.Topics)
	for source, target := range c.Topics {
		c.Topics[source] = cmp.Or(target, source)
	}
	return c
}

func (c *Config) validate() error {
	switch {
	case !validName.MatchString(c.Name):
		return fmt.Errorf("name %q must have 1 to 200 letters, digits, '.', '_' or '-'", c.Name)
	case len(c.Topics) == 0:
		return errors.New("at least one topic is required")
	case c.DeleteAfter < 0:
		return fmt.Errorf("DeleteAfter %v is negative", c.DeleteAfter)
	case c.PollInterval < 0 || c.PollInterval > pollIntervalMax:
		return fmt.Errorf("PollInterval %v must be from 0 to %v", c.PollInterval, pollIntervalMax)
	case c.BytesPerSecond < 0:
		return fmt.Errorf("BytesPerSecond %d is negative", c.BytesPerSecond)
	}
	sourceOf := make(map[string]string)
	for _, source := range c.sourceTopics() {
		target := c.Topics[source]
		for _, name := range []string{source, target} {
			if !validTopic.MatchString(name) {
				return fmt.Errorf("topic name %q must have 1 to 249 letters, digits, '.', '_' or '-'", name)
			}
		}
		if other, ok := sourceOf[target]; ok && c.ExactlyOnce {
			return fmt.Errorf("topics %q and %q have the same target %q; with exactly-once, each needs its own mirror", other, source, target)
		}
		sourceOf[target] = source
	}
	return nil
}

func (c *Config) sourceTopics() []string { return slices.Sorted(maps.Keys(c.Topics)) }
func (c *Config) targetTopics() []string { return slices.Compact(slices.Sorted(maps.Values(c.Topics))) }

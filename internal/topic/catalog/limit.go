package catalog

import (
	"fmt"
	"strconv"

	"github.com/leatlog/leat/internal/engine"
)

// PartitionsMax limits the partitions of all topics together. The internal topics count, but are always created.
const PartitionsMax = 200_000

// reserve sets aside n partitions for a topic until release is called, so that concurrent calls cannot exceed the limit together.
// A Log that an earlier release has taken beyond the limit keeps its partitions.
func (c *Catalog) reserve(topic string, n int) (release func(), err error) {
	total := c.partitions.Add(int64(n))
	release = func() { c.partitions.Add(-int64(n)) }
	if total > PartitionsMax && !IsInternal(topic) {
		release()
		return nil, engine.WithTopic(topic, &engine.ConfigError{Property: "partitions", Value: strconv.Itoa(n),
			Rule: fmt.Sprintf("would give the Log %d partitions, and the limit is %d: use fewer partitions, or delete unused topics", total, PartitionsMax)})
	}
	return release, nil
}

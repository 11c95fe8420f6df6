package policy

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/raftmeta"
)

// alertsMax is the number of topics that Declarations.Alerts names.
const alertsMax = 10

// Declarations tracks the topics whose config differs from the one that the program has declared. The zero value is ready
// to use, and it is safe for concurrent use.
type Declarations struct {
	mu    sync.Mutex
	unmet map[*catalog.Topic]map[string]string // the declared values that are not in effect; no map is empty
}

// alterable returns the properties that cfg sets, without those that only a new topic can take.
func alterable(cfg topicconfig.Config) map[string]string {
	set := cfg.Given()
	delete(set, topicconfig.TableProperty)
	delete(set, raftmeta.ConfigDedicatedShards)
	return set
}

// Apply makes the fields that cfg sets the topic's own. It writes nothing if they already are.
func Apply(ctx context.Context, a *catalog.Admin, t *catalog.Topic, cfg topicconfig.Config) error {
	alter := func(c *topicconfig.Config) error {
		if err := cfg.Validate(); err != nil {
			return err
		}
		for name, value := range alterable(cfg) {
			if err := c.SetProperty(name, value); err != nil {
				return err
			}
		}
		return nil
	}
	if own := *t.Given(); alter(&own) == nil && own == *t.Given() {
		return nil
	}
	return a.Alter(ctx, t, alter, false)
}

// Declare compares the fields that cfg sets with the topic's effective config, and logs a new difference.
func (d *Declarations) Declare(t *catalog.Topic, cfg topicconfig.Config, logger *slog.Logger) {
	d.mu.Lock()
	before, declared := d.unmet[t], make(map[string]string)
	maps.Copy(declared, before)
	maps.Copy(declared, alterable(cfg))
	d.setLocked(t, declared)
	d.mu.Unlock()
	if len(declared) > 0 && !maps.Equal(before, declared) {
		logger.Warn("declared topic config is not applied; set TopicConfig.AlterExisting to apply it", "topic", t.Name, "differences", describe(t, declared))
	}
}

// TopicChanged forgets the differences that a change or the deletion of a topic has resolved.
func (d *Declarations) TopicChanged(t *catalog.Topic) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if declared := d.unmet[t]; declared != nil {
		d.setLocked(t, maps.Clone(declared))
	}
}

// setLocked removes the values in effect from declared, and keeps the rest.
func (d *Declarations) setLocked(t *catalog.Topic, declared map[string]string) {
	effective := t.Config().Properties()
	maps.DeleteFunc(declared, func(name, value string) bool { return t.Deleted() || effective[name] == value })
	if d.unmet == nil {
		d.unmet = make(map[*catalog.Topic]map[string]string)
	}
	if d.unmet[t] = declared; len(declared) == 0 {
		delete(d.unmet, t)
	}
}

func describe(t *catalog.Topic, declared map[string]string) string {
	var parts []string
	effective := t.Config().Properties()
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		parts = append(parts, fmt.Sprintf("%s is %s instead of %s", name, effective[name], declared[name]))
	}
	return strings.Join(parts, ", ")
}

// Alerts describes the differences.
func (d *Declarations) Alerts() (alerts []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, t := range slices.SortedFunc(maps.Keys(d.unmet), func(a, b *catalog.Topic) int { return strings.Compare(a.Name, b.Name) }) {
		if i == alertsMax {
			return append(alerts, fmt.Sprintf("%d more topics differ from their declared configs", len(d.unmet)-i))
		}
		alerts = append(alerts, fmt.Sprintf("topic %q differs from its declared config: %s; alter the topic, or set TopicConfig.AlterExisting",
			t.Name, describe(t, d.unmet[t])))
	}
	return alerts
}

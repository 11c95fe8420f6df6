package policy

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/leatlog/leat/internal/engine"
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
	admin *catalog.Admin                  // set by Declare
	unmet map[*catalog.Topic][]difference // no slice is empty, or modified once it is stored
}

// alterable returns the properties that cfg sets, without those that only a new topic can take.
func alterable(cfg topicconfig.Config) map[string]string {
	set := cfg.Given()
	delete(set, topicconfig.TableProperty)
	delete(set, raftmeta.ConfigDedicatedShards)
	return set
}

// Apply makes the fields that cfg sets the topic's own, and a table's RowTTL even if it is zero. It writes nothing if they
// already are.
func Apply(ctx context.Context, a *catalog.Admin, t *catalog.Topic, cfg topicconfig.Config) error {
	alter := func(c *topicconfig.Config) error {
		if err := cfg.Validate(); err != nil {
			return err
		}
		if cfg.Table {
			c.RowTTL = cfg.RowTTL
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

// deleting lists the properties that decide which records and rows a topic loses.
var deleting = []string{"cleanup.policy", retention, "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms", topicconfig.RowTTLProperty}

// Check returns a ConfigError if a field that cfg sets says that the topic deletes other data than it does.
func Check(ctx context.Context, a *catalog.Admin, t *catalog.Topic, cfg topicconfig.Config) error {
	declared := cfg.Given()
	check := func(own *topicconfig.Config) error {
		actual := a.Catalog.Effective(*own).Properties()
		for _, name := range deleting {
			if want, set := declared[name]; set && want != actual[name] {
				return &engine.ConfigError{Property: topicconfig.FieldName(name), Value: goValue(name, want),
					Rule: fmt.Sprintf("differs from the existing topic's %s; declare that value, or set AlterExisting to change the topic", goValue(name, actual[name]))}
			}
		}
		return nil
	}
	if check(t.Given()) == nil {
		return nil
	}
	// Another process may have just altered the topic, so only its latest config can fail the check.
	if err := a.Expect(ctx); err != nil {
		return err
	}
	return a.Alter(ctx, t, check, true)
}

// Declare compares a topic with the one that cfg would create, and logs a new difference.
func (d *Declarations) Declare(a *catalog.Admin, t *catalog.Topic, cfg topicconfig.Config, logger *slog.Logger) {
	factor := factorsOf(a, t)
	found := compare(a, t, cfg)
	d.mu.Lock()
	d.admin = a
	before := d.unmet[t]
	// One part of the program declares a value, and another part opens the topic without it. The value is still unmet.
	for _, old := range before {
		if old.set && !found[old.name].set {
			found[old.name] = old
		}
	}
	all := slices.SortedFunc(maps.Values(found), func(a, b difference) int { return strings.Compare(a.name, b.name) })
	unmet := d.setLocked(t, all, factor)
	d.mu.Unlock()
	if len(unmet) > 0 && !slices.Equal(before, unmet) {
		logger.Warn("declared topic config is not applied", "topic", t.Name, "differences", describe(t, unmet, factor.topic))
	}
}

// TopicChanged forgets the differences that a change or the deletion of a topic has resolved. It does not call the engine,
// which may hold its locks.
func (d *Declarations) TopicChanged(t *catalog.Topic) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if unmet := d.unmet[t]; unmet != nil {
		d.setLocked(t, unmet, factors{})
	}
}

// setLocked stores and returns those of the differences that the topic has now.
func (d *Declarations) setLocked(t *catalog.Topic, all []difference, factor factors) []difference {
	actual := actualValues(t, factor.topic)
	unmet := slices.DeleteFunc(slices.Clone(all), func(x difference) bool { return t.Deleted() || actual[x.name] == x.want || factor.meet(x) })
	if len(unmet) == 0 {
		delete(d.unmet, t)
		return nil
	}
	if d.unmet == nil {
		d.unmet = make(map[*catalog.Topic][]difference)
	}
	d.unmet[t] = unmet
	return unmet
}

// Alerts describes the differences.
func (d *Declarations) Alerts() (alerts []string) {
	d.mu.Lock()
	admin := d.admin
	topics := slices.SortedFunc(maps.Keys(d.unmet), func(a, b *catalog.Topic) int { return strings.Compare(a.Name, b.Name) })
	d.mu.Unlock()
	for i, t := range topics {
		if len(alerts) == alertsMax {
			return append(alerts, fmt.Sprintf("%d more topics differ from their declared configs", len(topics)-i))
		}
		factor := factorsOf(admin, t) // they change without a call of TopicChanged
		d.mu.Lock()
		unmet := d.setLocked(t, d.unmet[t], factor)
		d.mu.Unlock()
		if len(unmet) > 0 {
			alerts = append(alerts, fmt.Sprintf("topic %q differs from its declared config: %s", t.Name, describe(t, unmet, factor.topic)))
		}
	}
	return alerts
}

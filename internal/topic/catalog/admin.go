package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Admin validates changes of topics and has the engine apply them. Each method is a call of the Log, and
// blocks until its change is durable. With validateOnly, a method stores nothing.
type Admin struct {
	Catalog    *Catalog
	Calls      *calls.Gate
	Topics     engine.Topics
	Members    engine.Members
	AutoCreate bool // see ForProduce
	HasBucket  bool // tiered storage can be enabled
	// Sync replaces Members in a dialed Log. It updates Catalog, in which the named topic, if any, is missing.
	Sync func(ctx context.Context, missing string) error
	// ServerAutoCreates replaces AutoCreate in a dialed Log, whose server can restart with another setting.
	ServerAutoCreates func() bool
	// Protector is nil in a dialed Log, whose server has one.
	Protector Protector
}

// A Protector rejects the changes of a topic that would break something which depends on it.
type Protector interface {
	CheckDelete(context.Context, *Topic) error
	// CheckCompact is called before a topic starts to be compacted.
	CheckCompact(context.Context, *Topic) error
}

// AutoCreates reports whether ForProduce creates missing topics.
func (a *Admin) AutoCreates() bool {
	return a.AutoCreate || a.ServerAutoCreates != nil && a.ServerAutoCreates()
}

// Expect is called before Catalog is searched for topics, or without any before it is listed. A dialed Log then learns
// about those that other processes have just created.
func (a *Admin) Expect(ctx context.Context, names ...string) error {
	if a.Sync == nil {
		return nil
	}
	if len(names) == 0 {
		return a.Sync(ctx, "")
	}
	for _, name := range names {
		if a.Catalog.Topic(name) == nil && ValidateTopicName(name) == nil {
			if err := a.Sync(ctx, name); err != nil {
				return engine.WithTopic(name, err)
			}
		}
	}
	return nil
}

// Lookup returns an existing topic, or ErrUnknownTopic.
func (a *Admin) Lookup(ctx context.Context, name string) (*Topic, error) {
	if err := a.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer a.Calls.End()
	if err := cmp.Or(ValidateTopicName(name), a.Expect(ctx, name)); err != nil {
		return nil, err
	}
	if t := a.Catalog.Topic(name); t != nil {
		return t, nil
	}
	if a.LacksQuorum() {
		return nil, engine.WithTopic(name, fmt.Errorf("%w, so this node's list of topics may be stale: %w", engine.ErrNoQuorum, engine.ErrUnknownTopic))
	}
	return nil, engine.WithTopic(name, engine.ErrUnknownTopic)
}

// Ends is engine.Topics.Ends. The caller must have entered Calls.
func (a *Admin) Ends(ctx context.Context, t *Topic) ([]base.Offset, error) {
	ends, err := a.Topics.Ends(ctx, t.ID)
	return ends, t.MapError(err)
}

// LacksQuorum reports whether this is a cluster node that knows the metadata to have no quorum.
func (a *Admin) LacksQuorum() bool {
	if a.Sync != nil {
		return false
	}
	view, err := a.Members.View()
	return err == nil && view.NoQuorum
}

// ForProduce looks up a topic, creating it with cfg if AutoCreate is set. It rejects internal
// topics, because a foreign record would prevent the coordinator from loading its own.
func (a *Admin) ForProduce(ctx context.Context, name string, cfg topicconfig.Config) (*Topic, error) {
	if err := RejectInternal(name, "cannot be produced to"); err != nil {
		return nil, err
	}
	if err := a.Expect(ctx, name); err != nil {
		return nil, err
	}
	if t := a.Catalog.Topic(name); t != nil {
		return t, nil
	}
	if err := ValidateTopicName(name); err != nil {
		return nil, err
	}
	if !a.AutoCreates() {
		return nil, engine.WithTopic(name, engine.ErrUnknownTopic)
	}
	t, err := a.create(ctx, name, cfg, false)
	if err != nil {
		if t := a.Catalog.Topic(name); t != nil { // created concurrently
			return t, nil
		}
	}
	return t, err
}

// Internal returns an internal topic, or nil if it does not exist and create is false.
func (a *Admin) Internal(ctx context.Context, name string, partitions int, create bool) (*Topic, error) {
	if t := a.Catalog.Topic(name); t != nil || !create {
		return t, nil
	}
	t, err := a.create(ctx, name, internalConfig(name, partitions), false)
	if errors.Is(err, engine.ErrTopicExists) {
		t, err = a.Lookup(ctx, name) // created concurrently
	}
	return t, err
}

// Create creates a topic that is not internal. With validateOnly, it returns a nil topic.
func (a *Admin) Create(ctx context.Context, name string, cfg topicconfig.Config, validateOnly bool) (*Topic, error) {
	if err := ValidateNewTopicName(name); err != nil {
		return nil, err
	}
	return a.create(ctx, name, cfg, validateOnly)
}

func (a *Admin) create(ctx context.Context, name string, cfg topicconfig.Config, validateOnly bool) (*Topic, error) {
	if err := a.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer a.Calls.End()
	if strings.HasPrefix(name, properties.DeadLetterPrefix) && !cfg.Table { // no default of the Log may delete a dead letter
		cfg = cfg.Inherit(topicconfig.Config{CleanupPolicy: topicconfig.Delete, Retention: topicconfig.Forever, RetentionBytes: topicconfig.Unlimited})
	}
	if err := cmp.Or(a.checkConfig(name, cfg), a.checkTiering(topicconfig.Config{}, cfg)); err != nil {
		return nil, engine.WithTopic(name, err)
	}
	effective := a.Catalog.Effective(cfg)
	if a.Sync == nil && a.Catalog.Topic(name) == nil { // otherwise the server checks, or the error is ErrTopicExists
		release, err := a.Catalog.reserve(name, effective.Partitions)
		if err != nil {
			return nil, err
		}
		defer release()
	}
	cfg.Placed = a.Sync == nil && effective.Table && effective.Partitions > 1 // the server of a dialed Log sets it
	n := engine.NewTopic{Name: name, Internal: IsInternal(name), Number: effective.Partitions, Settings: cfg.Settings()}
	n.Factor, n.Placement = effective.ReplicationFactor, engine.PlacementOf(name, cfg.Spread || a.Catalog.Defaults().Spread)
	_, _ = rand.Read(n.ID[:]) // documented never to fail
	err := a.Topics.CreateTopic(ctx, n, validateOnly)
	if validateOnly && errors.Is(err, engine.ErrValidateOnly) {
		return nil, nil
	}
	if err != nil {
		return nil, engine.MapError(err)
	}
	t := a.Catalog.ByID(n.ID)
	if a.Sync != nil { // the server has chosen another id
		t = a.Catalog.Topic(name)
	}
	if t == nil {
		return nil, engine.WithTopic(name, engine.ErrTopicDeleted)
	}
	return t, nil
}

// checkConfig returns a ConfigError if cfg is invalid for a topic of this Log.
func (a *Admin) checkConfig(topic string, cfg topicconfig.Config) error {
	effective := a.Catalog.Effective(cfg)
	if err := cmp.Or(cfg.Validate(), effective.Validate(), effective.ValidateRemote()); err != nil {
		return err
	}
	if effective.Table && IsInternal(topic) && topic != engine.SchedulesTopic {
		return &engine.ConfigError{Property: topicconfig.TableProperty, Value: "true", Rule: "must be false for an internal topic"}
	}
	if cfg.RowTTL != 0 && !cfg.Table {
		return &engine.ConfigError{Property: topicconfig.RowTTLProperty, Value: cfg.Properties()[topicconfig.RowTTLProperty], Rule: "requires " + topicconfig.TableProperty + " true"}
	}
	if cfg.RowTTL != 0 && cfg.HasStreams() {
		return &engine.ConfigError{Property: topicconfig.RowTTLProperty, Value: cfg.Properties()[topicconfig.RowTTLProperty], Rule: "must be 0 for event streams"}
	}
	if most := a.Topics.MaxBatchBytes(); most > 0 && effective.MaxMessageBytes > most {
		return &engine.ConfigError{Property: "max.message.bytes", Value: strconv.Itoa(effective.MaxMessageBytes),
			Rule: fmt.Sprintf("must be at most %d in a cluster", most)}
	}
	return nil
}

// checkTiering returns a ConfigError if a change from old to cfg enables tiered storage, and must not.
func (a *Admin) checkTiering(old, cfg topicconfig.Config) error {
	switch {
	case old.RemoteStorage || !cfg.RemoteStorage:
		return nil
	case !a.HasBucket:
		return &engine.ConfigError{Property: topicconfig.RemoteStorageProperty, Value: "true", Rule: "requires a bucket; set Config.Remote or --bucket"}
	}
	inherited := cfg.Inherit(a.Catalog.Defaults()).WithDefaults() // Effective would hide an inherited compaction
	return inherited.ValidateRemote()
}

// Alter changes a topic's explicit settings with alter, which runs again if they changed concurrently.
func (a *Admin) Alter(ctx context.Context, t *Topic, alter func(*topicconfig.Config) error, validateOnly bool) error {
	if err := a.Calls.Begin(ctx); err != nil {
		return err
	}
	defer a.Calls.End()
	err := a.Topics.AlterTopic(ctx, t.ID, func(now engine.Settings) (engine.Settings, error) {
		old := a.Catalog.ConfigOf(t.Name, now)
		cfg, err := a.altered(t.Name, old, alter)
		if err == nil {
			err = a.checkStartOfCompaction(ctx, t, old, cfg)
		}
		switch {
		case err != nil:
			return engine.Settings{}, engine.WithTopic(t.Name, err)
		case validateOnly:
			return engine.Settings{}, engine.ErrValidateOnly
		}
		return cfg.Settings(), nil
	})
	if validateOnly && errors.Is(err, engine.ErrValidateOnly) {
		return nil
	}
	return t.MapError(err)
}

// checkStartOfCompaction returns a ConfigError if a change from old to cfg starts to compact a topic, and must not.
func (a *Admin) checkStartOfCompaction(ctx context.Context, t *Topic, old, cfg topicconfig.Config) error {
	policy := a.Catalog.Effective(cfg).CleanupPolicy
	starts := policy.Compacts() && !a.Catalog.Effective(old).CleanupPolicy.Compacts()
	if !starts || a.Sync != nil { // the server of a dialed Log checks it
		return nil
	}
	if a.Protector != nil {
		if err := a.Protector.CheckCompact(ctx, t); err != nil {
			return err
		}
	}
	return t.checkMovedKeys(ctx, cfg, policy)
}

// altered applies alter to cfg and validates the result.
func (a *Admin) altered(topic string, cfg topicconfig.Config, alter func(*topicconfig.Config) error) (topicconfig.Config, error) {
	old := cfg
	if err := alter(&cfg); err != nil {
		return cfg, err
	}
	cfg.Placed = cfg.Placed || old.Placed // it stays true, because a topic with a misplaced key cannot become a table
	cfg.KeysMoved = cfg.KeysMoved || old.KeysMoved
	if old.Aggregate {
		cfg.Aggregate = true
		if err := checkAggregate(&old, &cfg); err != nil {
			return cfg, err
		}
	}
	if err := checkStreams(&old, &cfg); err != nil {
		return cfg, err
	}
	if cfg.Partitions != old.Partitions {
		return cfg, &engine.ConfigError{Property: "partitions", Value: fmt.Sprint(cfg.Partitions), Rule: "cannot be altered; use AddPartitions"}
	}
	if err := cfg.ContinueRemote(&old); err != nil {
		return cfg, err
	}
	if err := cmp.Or(a.checkConfig(topic, cfg), a.checkTiering(old, cfg)); err != nil {
		return cfg, err
	}
	if topic == engine.SchedulesTopic && (cfg.Table != old.Table || cfg.RowTTL != 0) {
		return cfg, &engine.InvalidNameError{Kind: "topic", Name: topic, Rule: "stores the schedules, so " + topicconfig.TableProperty + " and " + topicconfig.RowTTLProperty + " cannot be altered"}
	}
	if policy := a.Catalog.Effective(cfg).CleanupPolicy; ownedByLog(topic, cfg.Table) && policy != topicconfig.Compact {
		return cfg, &engine.ConfigError{Property: "cleanup.policy", Value: policy.String(),
			Rule: "must be compact for an internal topic, or retention would delete its state"}
	}
	return cfg, nil
}

// checkAggregate returns a ConfigError for a change with which the table of an aggregate would lose or reject rows.
func checkAggregate(old, cfg *topicconfig.Config) error {
	was, is := old.Given(), cfg.Given()
	for _, name := range []string{topicconfig.TableProperty, topicconfig.RowTTLProperty, "max.message.bytes", "message.timestamp.type", "message.timestamp.before.max.ms"} {
		if was[name] != is[name] {
			return &engine.ConfigError{Property: name, Value: is[name], Rule: "must stay " + was[name] + " for the table of an aggregate"}
		}
	}
	return nil
}

// AddPartitions increases a topic's partition count to total.
func (a *Admin) AddPartitions(ctx context.Context, name string, total int, validateOnly bool) error {
	t, err := a.Lookup(ctx, name)
	if err != nil {
		return err
	}
	if err := RejectInternal(name, "cannot get more partitions: its keys are located by partition count"); err != nil {
		return err
	}
	if err := a.Calls.Begin(ctx); err != nil {
		return err
	}
	defer a.Calls.End()
	if a.Sync == nil { // the server of a dialed Log checks it
		has := len(t.Partitions())
		if err := t.checkGrowth(has, total); err != nil {
			return err
		}
		release, err := a.Catalog.reserve(name, total-has)
		if err != nil {
			return err
		}
		defer release()
		if err := a.moveKeys(ctx, t, total, validateOnly); err != nil {
			return err
		}
	}
	if validateOnly {
		return t.checkGrowth(len(t.Partitions()), total)
	}
	return t.MapError(a.Topics.AddPartitions(ctx, t.ID, func(now int) (int, error) { return total, t.checkGrowth(now, total) }))
}

// checkGrowth returns a ConfigError if the topic cannot grow from n to total partitions.
func (t *Topic) checkGrowth(n, total int) error {
	rule := ""
	switch {
	case t.Config().Table:
		rule = fmt.Sprintf("must stay %d: the topic is a table, whose rows are partitioned by key", n)
	case total <= n || total > topicconfig.PartitionsMax:
		rule = fmt.Sprintf("must be greater than the current %d and at most %d", n, topicconfig.PartitionsMax)
	default:
		return nil
	}
	return engine.WithTopic(t.Name, &engine.ConfigError{Property: "partitions", Value: fmt.Sprint(total), Rule: rule})
}

// Delete deletes t, and never a later topic with the same name.
func (a *Admin) Delete(ctx context.Context, t *Topic) error { return a.delete(ctx, t, a.Protector) }

// DeleteUnprotected is Delete without the Protector.
func (a *Admin) DeleteUnprotected(ctx context.Context, t *Topic) error { return a.delete(ctx, t, nil) }

func (a *Admin) delete(ctx context.Context, t *Topic, protector Protector) error {
	if t.OwnedByLog() {
		return RejectInternal(t.Name, "cannot be deleted")
	}
	if err := a.Calls.Begin(ctx); err != nil {
		return err
	}
	defer a.Calls.End()
	if protector != nil {
		if err := protector.CheckDelete(ctx, t); err != nil {
			return err
		}
	}
	return t.MapError(a.Topics.DeleteTopic(ctx, t.ID))
}

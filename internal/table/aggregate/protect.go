package aggregate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// Protector rejects the changes of topics that would break an aggregate. It returns the Log's Env.
type Protector func() Env

var _ catalog.Protector = Protector(nil)

// CheckDelete implements catalog.Protector. Positions may go once they have no rows, and rows if they can be built again.
func (p Protector) CheckDelete(ctx context.Context, t *catalog.Topic) error {
	if !t.Config().Aggregate {
		return nil
	}
	env, name := p(), aggregatestate.Owner(t.Name)
	if t.Name == name+aggregatestate.PositionsSuffix {
		if !hasVersions(env, name) {
			return nil
		}
		return refuseDeletion(t, fmt.Sprintf("has the positions of aggregate %q, whose rows need them", name), name)
	}
	v, err := versionOf(ctx, env, t)
	if err != nil {
		return err
	}
	whole, err := hasWholeSource(ctx, env, &v.Position)
	if whole || err != nil {
		return err
	}
	return refuseDeletion(t, fmt.Sprintf("has totals of aggregate %q that its source cannot rebuild", name), fmt.Sprintf("%s --version %d", name, v.number))
}

func refuseDeletion(t *catalog.Topic, why, arguments string) error {
	return &engine.InvalidNameError{Kind: "topic", Name: t.Name,
		Rule: fmt.Sprintf(`%s; to delete them all the same, use Log.DeleteAggregate or "leat aggregate delete %s"`, why, arguments)}
}

// hasWholeSource reports whether the source of a position still has every record that it ever had.
func hasWholeSource(ctx context.Context, env Env, p *aggregatestate.Position) (bool, error) {
	t, deleted := source(env, p)
	if deleted != nil {
		return false, nil
	}
	infos, err := env.Topics.Topics.Infos(ctx, t.ID, false)
	if err != nil {
		return false, t.MapError(err)
	}
	return !slices.ContainsFunc(infos, func(info engine.Info) bool { return info.LogStart != 0 }), nil
}

// CheckCompact implements catalog.Protector.
func (p Protector) CheckCompact(ctx context.Context, t *catalog.Topic) error {
	all, err := versions(ctx, p())
	for _, v := range all {
		if v.SourceID == aggregatestate.ID(t.ID) {
			return &engine.ConfigError{Property: "cleanup.policy", Value: "compact",
				Rule: fmt.Sprintf("must stay delete: the topic is the source of aggregate %q, which needs every record; delete the aggregate first", v.name)}
		}
	}
	return err
}

// Delete deletes some versions of an aggregate, or without any the whole aggregate, with deleteTable. The caller must have
// entered Env.Calls.
func Delete(ctx context.Context, env Env, name string, only []int, deleteTable func(context.Context, *catalog.Topic) error) error {
	if err := env.Topics.Expect(ctx); err != nil {
		return err
	}
	tables := aggregatestate.TablesToDelete(topics(env), name, only)
	if len(tables) == 0 {
		return fmt.Errorf("aggregate %q does not exist, or has no such version%.0w", name, engine.ErrUnknownTopic)
	}
	for _, table := range tables {
		if table == name+aggregatestate.PositionsSuffix {
			continue
		}
		// The group can only be deleted while it has no members, which would build the table again from what the source still has.
		err := env.GroupAdmin.Delete(ctx, table)
		if errors.Is(err, coordinator.ErrNonEmptyGroup) {
			return fmt.Errorf("aggregate %s is open in a process; close it first%.0w", table, err)
		}
		if err != nil && !errors.Is(err, coordinator.ErrGroupNotFound) {
			return err
		}
	}
	for _, table := range tables {
		t, err := env.Topics.Lookup(ctx, table)
		if err == nil {
			err = deleteTable(ctx, t)
		}
		if err != nil && (!catalog.IsGone(err) || errors.Is(err, engine.ErrNoQuorum)) {
			return err
		}
	}
	return nil
}

// DeleteTable deletes one table of an aggregate on purpose. The positions stay protected, and go with the last version.
func DeleteTable(ctx context.Context, env Env, t *catalog.Topic) error {
	name, _ := aggregatestate.ParseTable(t.Name)
	if name == "" || !t.Config().Aggregate {
		return env.Topics.Delete(ctx, t)
	}
	if err := env.Topics.DeleteUnprotected(ctx, t); err != nil {
		return err
	}
	positions := env.Catalog.Topic(name + aggregatestate.PositionsSuffix)
	if positions == nil || !positions.Config().Aggregate || hasVersions(env, name) {
		return nil
	}
	if err := env.Topics.Delete(ctx, positions); !catalog.IsGone(err) {
		return err
	}
	return nil
}

func hasVersions(env Env, name string) bool {
	return slices.Contains(aggregatestate.Names(topics(env)), name)
}

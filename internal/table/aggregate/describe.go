package aggregate

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// Describe returns the versions of all aggregates in a Log. After an error, it also returns those that it could read. The
// caller must have entered Env.Calls.
func Describe(ctx context.Context, env Env) (all []aggregatestate.Status, first error) {
	var topics []string
	for _, t := range env.Catalog.All() {
		if t.Config().Aggregate {
			topics = append(topics, t.Name)
		}
	}
	for _, name := range aggregatestate.Names(topics) {
		t := env.Catalog.Topic(name + aggregatestate.PositionsSuffix)
		if t == nil {
			continue // deleted concurrently
		}
		positions, err := readPositions(ctx, env.Tables.Of(t))
		first = cmp.Or(first, err)
		for _, version := range slices.Sorted(maps.Keys(positions)) {
			p, table := positions[version], aggregatestate.Table(name, version)
			if !slices.Contains(topics, table) {
				continue
			}
			ends, err := sourceEnds(ctx, env, &p.Position)
			status := p.Status(name, version, ends)
			first = cmp.Or(first, err)
			status.Processes, err = processes(ctx, env, table)
			first = cmp.Or(first, err)
			all = append(all, status)
		}
	}
	return all, first
}

func sourceEnds(ctx context.Context, env Env, p *aggregatestate.Position) ([]base.Offset, error) {
	source := env.Catalog.Topic(p.Source)
	if source == nil || aggregatestate.ID(source.ID) != p.SourceID {
		return nil, engine.WithTopic(p.Source, engine.ErrTopicDeleted)
	}
	return env.Topics.Ends(ctx, source)
}

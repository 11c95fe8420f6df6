package groupadmin

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// Positions calls found with the offset from which each consumer group reads each of its partitions: the committed
// offset, or 0 if a member subscribes to a partition that has none.
func (a *Admin) Positions(ctx context.Context, found func(base.TopicPartition, base.Offset)) error {
	groups, err := a.List(ctx)
	if err != nil {
		return err
	}
	for _, g := range groups {
		if g.Protocol == coordinator.ProtocolShare {
			continue
		}
		d, err := a.Describe(ctx, g.Group)
		if errors.Is(err, coordinator.ErrGroupNotFound) {
			continue // deleted since the listing
		} else if err != nil {
			return err
		}
		committed, err := a.Offsets(ctx, g.Group)
		if err != nil {
			return err
		}
		for tp, c := range committed {
			found(tp, c.Offset)
		}
		for _, m := range d.Members {
			if aggregatestate.IsElection(g.Group, m.Topics...) {
				continue
			}
			for _, tp := range append(a.partitionsOf(m.Topics), Flatten(m.Assigned)...) {
				found(tp, committed[tp].Offset)
			}
		}
	}
	return nil
}

func (a *Admin) partitionsOf(topics []string) (all []base.TopicPartition) {
	for _, name := range topics {
		if t := a.Catalog.Topic(name); t != nil {
			for _, p := range t.Partitions() {
				all = append(all, p.Name())
			}
		}
	}
	return all
}

package aggregate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// Other versions are looked at every unusedCheck, and deleted once nobody has had them open for unusedAfter.
const unusedCheck, unusedAfter = 5 * time.Minute, time.Hour

// disuse is a period in which a version's group was empty, and its position has not been written.
type disuse struct {
	at    base.Offset
	since time.Time
}

// removeUnused deletes the other versions that nobody uses, until ctx ends.
func (s *session) removeUnused(ctx context.Context) {
	defer s.change(func(st *state) { st.unused = nil })
	seen := make(map[int]disuse)
	for base.Sleep(ctx, base.SystemClock{}, unusedCheck) == nil {
		alerts, err := s.checkUnused(ctx, seen)
		if err != nil && ctx.Err() == nil {
			s.env.Logger.Warn("looking for unused versions of an aggregate failed", "err", err)
		}
		s.change(func(st *state) { st.unused = alerts })
	}
}

func (s *session) checkUnused(ctx context.Context, seen map[int]disuse) (alerts []string, _ error) {
	all, err := readPositions(ctx, s.positions, everyVersion)
	if err != nil {
		return nil, err
	}
	own := all[s.opts.Version]
	delete(all, s.opts.Version)
	maps.DeleteFunc(seen, func(version int, _ disuse) bool { return all[version].TableID == "" })
	for _, version := range slices.Sorted(maps.Keys(all)) {
		name, p := aggregatestate.Table(s.opts.Name, version), all[version]
		n, err := processes(ctx, s.env, name)
		if err != nil {
			return alerts, err
		}
		if was, ok := seen[version]; !ok || n > 0 || p.At != was.at {
			seen[version] = disuse{p.At, time.Now()}
		}
		if time.Since(seen[version].since) < unusedAfter || !own.Built {
			continue
		}
		if err := s.remove(ctx, version, p); err != nil {
			alerts = append(alerts, fmt.Sprintf("aggregate %s has not run for an hour; if no program needs it, run \"leat aggregate delete %s --version %d\": %v",
				name, s.opts.Name, version, err))
		}
	}
	return alerts, nil
}

// remove deletes a version's table if the source could rebuild it, and then its position.
func (s *session) remove(ctx context.Context, version int, p aggregatestate.Stored) error {
	t, err := s.env.Topics.Lookup(ctx, aggregatestate.Table(s.opts.Name, version))
	if err == nil && aggregatestate.ID(t.ID) == p.TableID {
		err = s.removeTable(ctx, t, &p.Position)
	} else if errors.Is(err, engine.ErrUnknownTopic) && !errors.Is(err, engine.ErrNoQuorum) {
		err = nil
	}
	if err == nil {
		_, _, err = s.store(ctx, version, p, &aggregatestate.Position{}, nil, nil)
	}
	return err
}

func (s *session) removeTable(ctx context.Context, t *catalog.Topic, p *aggregatestate.Position) error {
	whole, err := hasWholeSource(ctx, s.env, p)
	if err != nil {
		return err
	}
	if !whole || s.opts.AllowMissingHistory {
		return errors.New("the source may lack records to rebuild it")
	}
	if err := s.env.Topics.Delete(ctx, t); err != nil {
		return err
	}
	s.env.Logger.Info("unused version of an aggregate deleted", "table", t.Name)
	return nil
}

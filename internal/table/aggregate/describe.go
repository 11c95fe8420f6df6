package aggregate

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// version is one version of an aggregate, as it is stored.
type version struct {
	name   string
	number int
	aggregatestate.Stored
}

func (v *version) table() string { return aggregatestate.Table(v.name, v.number) }

// topics returns the names of the tables that belong to aggregates.
func topics(env Env) (names []string) {
	for _, t := range env.Catalog.All() {
		if t.Config().Aggregate {
			names = append(names, t.Name)
		}
	}
	return names
}

// versions returns the versions that have a table, sorted by name and number. After an error, it also returns those that it
// could read.
func versions(ctx context.Context, env Env) (all []version, first error) {
	tables := topics(env)
	for _, name := range aggregatestate.Names(tables) {
		t := env.Catalog.Topic(name + aggregatestate.PositionsSuffix)
		if t == nil {
			continue // deleted concurrently
		}
		positions, err := readPositions(ctx, env.Tables.Of(t), everyVersion)
		first = cmp.Or(first, err)
		for _, number := range slices.Sorted(maps.Keys(positions)) {
			if v := (version{name, number, positions[number]}); slices.Contains(tables, v.table()) {
				all = append(all, v)
			}
		}
	}
	return all, first
}

// versionOf returns the version whose rows are in t. Its position is zero if there is none for that table.
func versionOf(ctx context.Context, env Env, t *catalog.Topic) (v version, _ error) {
	v.name, v.number = aggregatestate.ParseTable(t.Name)
	positions := env.Catalog.Topic(v.name + aggregatestate.PositionsSuffix)
	if positions == nil {
		return v, nil
	}
	p, err := readPosition(ctx, env.Tables.Of(positions), v.number)
	if p.TableID == aggregatestate.ID(t.ID) {
		v.Stored = p
	}
	return v, err
}

// Describe returns the versions of all aggregates in a Log. After an error, it also returns those that it could read. The
// caller must have entered Env.Calls.
func Describe(ctx context.Context, env Env) (all []aggregatestate.Status, _ error) {
	stored, first := versions(ctx, env)
	for i := range stored {
		status, err := stored[i].status(ctx, env, true)
		first = cmp.Or(first, err)
		all = append(all, status)
	}
	return all, first
}

// status returns what is known, also with an error. Unless exact is set, the lag of a version that keeps up includes markers.
func (v *version) status(ctx context.Context, env Env, exact bool) (aggregatestate.Status, error) {
	ends, unknownEnds := sourceEnds(ctx, env, &v.Position)
	status := v.Status(v.name, v.number, ends, env.Tables.Now())
	if errors.Is(unknownEnds, engine.ErrTopicDeleted) {
		status.SetSourceDeleted()
		unknownEnds = nil
	}
	var unknownProcesses error
	status.Processes, unknownProcesses = processes(ctx, env, v.table())
	if status.Overdue {
		status.Overdue, unknownEnds = v.lacksStableRecords(ctx, env)
	}
	if status.Lag > 0 && unknownEnds == nil && (exact || status.Processes == 0 || status.Overdue) {
		var lag int64
		lag, unknownEnds = v.countLag(ctx, env, ends)
		status.SetLag(lag)
	}
	return status, cmp.Or(unknownEnds, unknownProcesses)
}

// lacksStableRecords reports whether the writer has something to read. Otherwise it only waits for an open transaction.
func (v *version) lacksStableRecords(ctx context.Context, env Env) (bool, error) {
	t, err := source(env, &v.Position)
	if err != nil {
		return true, err
	}
	stable, err := fanout.Map(t.Partitions(), func(p *catalog.Partition) (base.Offset, error) { return p.End(ctx, true) })
	return err != nil || !v.Covers(stable), err
}

// countLag returns the number of records below the ends that the rows lack, or -1 with an error. A deleted offset counts as one.
func (v *version) countLag(ctx context.Context, env Env, ends []base.Offset) (lag int64, _ error) {
	t, err := source(env, &v.Position)
	if err != nil {
		return -1, err
	}
	lags, err := fanout.Map(t.Partitions()[:min(len(ends), len(t.Partitions()))], func(p *catalog.Partition) (int64, error) {
		next, end := v.Next(int(p.Number)), ends[p.Number]
		if next >= end {
			return 0, nil
		}
		start, _, err := p.LeaderBounds(ctx)
		if err != nil {
			return 0, err
		}
		records, err := p.CountRecords(ctx, max(next, start), end, true)
		return records + int64(max(0, start-next)), err
	})
	if err != nil {
		return -1, err
	}
	for _, n := range lags {
		lag += n
	}
	return lag, nil
}

// Notice is table.Options.Notice. The caller must have entered Env.Calls.
func Notice(ctx context.Context, env Env, t *catalog.Topic) (string, error) {
	if !t.Config().Aggregate {
		return noticeOfUnclaimed(ctx, t)
	}
	// An idle writer does not renew CurrentUntil, so the first record after a pause makes the rows overdue until its commit.
	// Another look tells that from a writer that is behind or hangs.
	began, firstAt := time.Now(), base.NoOffset
	for pause := time.Millisecond; ; pause = min(2*pause, wakeTime/10) {
		v, err := versionOf(ctx, env, t)
		if err != nil {
			return "", err
		}
		if v.TableID == "" {
			return "aggregate " + t.Name + " has not been built, or has lost its position", nil
		}
		status, err := v.status(ctx, env, false)
		if status.Failure != "" || status.Lag == 0 { // the rest makes no difference
			return status.Notice(), nil
		}
		if firstAt == base.NoOffset {
			firstAt = v.At
		}
		mayJustHaveWoken := status.Overdue && status.Processes > 0 && v.At == firstAt && time.Since(began) < wakeTime
		if err != nil || !mayJustHaveWoken {
			return status.Notice(), err
		}
		if err := base.Sleep(ctx, base.SystemClock{}, pause); err != nil {
			return "", err
		}
	}
}

// wakeTime is how long a writer may take from the first record after a pause to its commit.
const wakeTime = 2 * batchTime

// noticeOfUnclaimed returns the notice for a table that only has the name of a version. If it is empty, a reader has created it.
// Otherwise it is the program's own.
func noticeOfUnclaimed(ctx context.Context, t *catalog.Topic) (string, error) {
	end, err := t.Partitions()[0].End(ctx, false)
	if err != nil || end > 0 || len(t.Partitions()) > 1 {
		return "", err
	}
	return "aggregate " + t.Name + " has been deleted, or no process has opened it yet", nil
}

// source returns the topic that a position is in, or ErrTopicDeleted.
func source(env Env, p *aggregatestate.Position) (*catalog.Topic, error) {
	t := env.Catalog.Topic(p.Source)
	if t == nil || aggregatestate.ID(t.ID) != p.SourceID {
		return nil, engine.WithTopic(p.Source, engine.ErrTopicDeleted)
	}
	return t, nil
}

func sourceEnds(ctx context.Context, env Env, p *aggregatestate.Position) ([]base.Offset, error) {
	if err := env.Topics.Expect(ctx, p.Source); err != nil { // the ACLs may hide it from a dialed Log
		return nil, err
	}
	t, err := source(env, p)
	if err != nil {
		return nil, err
	}
	return env.Topics.Ends(ctx, t)
}

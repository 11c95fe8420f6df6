package aggregate

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/table/stream"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// A source with event streams is compacted, but only of deleted events, and the fold gets a tombstone for each deletion. Compaction
// keeps that tombstone for as long as an aggregate has not passed it, whatever the topic's settings are.

// errStreamGaps makes the writer call checkStreams.
var errStreamGaps = errors.New("the source has offsets without a record")

// checkStreams lets the writer pass offsets without a record, unless a salvage has removed an event that it has yet to fold. A
// salvage needs a restart, so the result holds for the writer's term.
func (w *writer) checkStreams(ctx context.Context) error {
	source := w.env.Tables.Of(w.opts.Source)
	for _, p := range w.opts.Source.Partitions() {
		err := stream.CheckPartition(ctx, source, p, w.position.Next(int(p.Number)))
		if errors.Is(err, stream.ErrGap) {
			return fmt.Errorf("%w: %w, or %s", ErrMissingHistory, err, allowMissingHistory)
		}
		if err != nil {
			return err
		}
	}
	w.passesGaps = true
	return nil
}

// SlowestPosition returns the lowest position of the aggregates in a partition of their source, or math.MaxInt64 if it has none. The
// caller must have entered Env.Calls.
func SlowestPosition(ctx context.Context, env Env, p *catalog.Partition) (base.Offset, error) {
	all, err := versions(ctx, env)
	slowest := base.Offset(math.MaxInt64)
	for _, v := range all {
		if v.SourceID == aggregatestate.ID(p.Topic.ID) {
			slowest = min(slowest, v.Next(int(p.Number)))
		}
	}
	return slowest, err
}

// FoldsStreams reports whether a topic has the rows of an aggregate of event streams. The caller must have entered Env.Calls.
func FoldsStreams(ctx context.Context, env Env, rows *catalog.Topic) (bool, error) {
	if !rows.Config().Aggregate {
		return false, nil
	}
	v, err := versionOf(ctx, env, rows)
	t, _ := source(env, &v.Position) // nil if it has been deleted
	return t != nil && t.HasStreams(), err
}

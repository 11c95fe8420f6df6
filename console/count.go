package console

import (
	"context"

	"github.com/leatlog/leat/internal/recordbatch"
)

// countedOffsetsMax bounds the offsets that a preview reads to count their records.
const countedOffsetsMax = 200_000

// tally is a number of records.
type tally struct {
	N     int64 // or unknown
	Bound bool  // N counts offsets, so it includes markers, aborted records and the holes of compaction
}

func (t tally) plus(u tally) tally { return tally{sum(t.N, u.N), t.Bound || u.Bound} }

func (t tally) String() string {
	if t.Bound && t.N > 0 {
		return "up to " + plural(t.N, "record", "records")
	}
	return plural(t.N, "record", "records")
}

// countRecords counts the committed records in one range [from, to) of each partition of t, and in all.
// If they cannot be read within nodeTimeout, it counts the offsets.
func (c *Console) countRecords(ctx context.Context, t *topic, bounds func(*partition) (from, to int64)) (each map[int32]tally, all tally) {
	if t.gap() != nil {
		return nil, tally{N: unknown}
	}
	offsets := make(map[int32]tally)
	var spans []*span
	for _, p := range t.Partitions {
		from, to := bounds(p)
		if from, to = max(from, p.Start), min(to, p.End); from < to {
			spans, offsets[p.Number] = append(spans, &span{p, from, to}), tally{to - from, true}
			all = all.plus(offsets[p.Number])
		}
	}
	if all.N == 0 || all.N > countedOffsetsMax {
		return offsets, all
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	each, records := make(map[int32]tally), int64(0)
	release, err := c.acquireReader(ctx)
	if err == nil {
		defer release()
		err = c.read(ctx, t, spans, func(partition int32, _ *recordbatch.Record) bool {
			each[partition], records = tally{N: each[partition].N + 1}, records+1
			return true
		})
	}
	if err != nil {
		c.logger.Debug("console: counting records failed", "topic", t.Name, "err", err)
		return offsets, all
	}
	return each, tally{N: records}
}

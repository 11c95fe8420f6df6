package segments

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/store/layout"
)

func TestCollectorRequestsFollowChanges(t *testing.T) {
	ctx, b, c := t.Context(), faultbucket.New(), new(Collector)
	for id := range base.PartitionID(8) {
		require.NoError(t, bucket.Put(ctx, b, Name(id+1, layout.Segment{End: 10}), nil))
	}
	now := Needs{Floors: Floors{2: 10, 5: 9}, Deleted: Unused([]base.PartitionID{5, 2, 8}, 7)}
	collect := func(oldest Needs, want ...base.PartitionID) (requests int64) {
		before := b.Requests()
		floors, err := c.Pending(ctx, b, now)
		require.NoError(t, err)
		floors.Lower(oldest)
		require.NoError(t, c.Collect(ctx, b, floors))
		requests = b.Requests() - before
		left, err := Partitions(ctx, b, Range{0, 100})
		require.NoError(t, err)
		require.Equal(t, want, left)
		return requests
	}
	collect(Needs{Floors: Floors{3: Deleted, 5: Deleted}}, 1, 2, 4, 5, 6, 7, 8)
	collect(now, 5, 7, 8)
	require.Zero(t, collect(now, 5, 7, 8))
}

package cluster_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/updates"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

func TestRangesAreLockedOnlyIfTooLargeToValidate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenNode(t)
		p := clustertest.CreateTopic(t, n, engine.NewTopic{Name: "t", Number: 1}).Partition(0)
		read := store.RangeCondition{Newest: 3, Keys: []store.KeyRange{{From: []byte("a")}}}
		locked, unlocked := n.Parts.Committer.ConditionsOf(nil, engine.Seen{Ranges: []engine.RangeSeen{{In: p.Handle(), RangeCondition: read}}})
		require.Empty(t, locked)
		require.Equal(t, &read, unlocked[p].Ranges)

		large := store.RangeCondition{Newest: 3, Keys: []store.KeyRange{{From: make([]byte, updates.ValidationBytesMax+1)}}}
		locked, unlocked = n.Parts.Committer.ConditionsOf(nil, engine.Seen{Ranges: []engine.RangeSeen{{In: p.Handle(), RangeCondition: large}}})
		require.Equal(t, &store.UpdateConditions{Ranges: true, Newest: 3}, locked[p])
		require.Empty(t, unlocked)
	})
}

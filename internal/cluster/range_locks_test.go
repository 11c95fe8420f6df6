package cluster_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/updates"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

func TestRangesAreLockedOnlyIfTooLargeToValidate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenNode(t)
		p := clustertest.CreateTopic(t, n, engine.NewTopic{Name: "t", Number: 1}).Partition(0)
		read := storetype.RangeCondition{Newest: 3, Keys: []storetype.KeyRange{{From: []byte("a")}}}
		locked, unlocked := n.Parts.Committer.ConditionsOf(nil, engine.Seen{Ranges: []engine.RangeSeen{{In: p.Handle(), RangeCondition: read}}})
		require.Empty(t, locked)
		require.Equal(t, &read, unlocked[p].Ranges)

		large := storetype.RangeCondition{Newest: 3, Keys: []storetype.KeyRange{{From: make([]byte, updates.ValidationBytesMax+1)}}}
		locked, unlocked = n.Parts.Committer.ConditionsOf(nil, engine.Seen{Ranges: []engine.RangeSeen{{In: p.Handle(), RangeCondition: large}}})
		require.Equal(t, &storetype.UpdateConditions{Ranges: true, Newest: 3}, locked[p])
		require.Empty(t, unlocked)
	})
}

package coordinators

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core/coretest"
	"github.com/leatlog/leat/internal/cluster/vitals"
)

func TestTransactionOfASickNodeIsNotStretched(t *testing.T) {
	c := coretest.New(t, 3, 1, 3)
	c.Vitals.Set(map[base.NodeID]vitals.Symptom{3: vitals.SlowDisk})
	log := transactionLog{transactions: NewTransactions(c.Core, nil)}
	require.False(t, log.Orphaned(UpdaterID(2, 0, 0), UpdateTimeout))
	require.False(t, log.Orphaned(UpdaterID(3, 0, 0), UpdateTimeout/2))
	require.True(t, log.Orphaned(UpdaterID(3, 0, 0), UpdateTimeout))
}

package join

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// A node of an earlier version does not know that a node with standalone topics bootstraps the
// cluster. An error keeps it waiting.
func TestFoundingBlocksOlderNodes(t *testing.T) {
	t.Parallel()
	j := New(core.New(nil, engine.Machine{Clock: base.SystemClock{}}, core.Config{NodeID: 1}))
	j.founding = &founding{command: &raftmeta.Found{MetadataVersion: raftmeta.MetadataV3}}
	_, err := j.serveHello(t.Context(), helloRequest{Node: 2})
	require.ErrorContains(t, err, "the version of node 2 does not support: upgrade that node")
	r, err := j.serveHello(t.Context(), helloRequest{Node: 2, MaxVersion: raftmeta.MetadataVersionMax})
	require.NoError(t, err)
	require.True(t, r.Holds)
}

// Earlier builds may not read what the standalone Log has stored.
func TestFoundingUsesLatestVersion(t *testing.T) {
	t.Parallel()
	j := New(core.New(nil, engine.Machine{Clock: base.SystemClock{}}, core.Config{NodeID: 1}))
	f, err := j.newFounding(&engine.StandaloneState{NextPartition: 1})
	require.NoError(t, err)
	require.Equal(t, raftmeta.MetadataVersionMax, f.command.MetadataVersion)
}

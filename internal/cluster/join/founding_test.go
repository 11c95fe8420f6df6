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

// Earlier builds ignore ACLs in extension segments, so they must not join a cluster that begins with one.
func TestFoundingVersionCoversStoredACLs(t *testing.T) {
	t.Parallel()
	j := New(core.New(nil, engine.Machine{Clock: base.SystemClock{}}, core.Config{NodeID: 1}))
	for name, want := range map[string]raftmeta.MetadataVersion{"plain": raftmeta.MetadataV3, "x1": raftmeta.MetadataV4} {
		acls := &raftmeta.Configured{Resource: raftmeta.Resource{Kind: raftmeta.ResourceRules, Name: name}, Configs: map[string]string{"rule": ""}}
		f, err := j.newFounding(&engine.StandaloneState{NextPartition: 1, Configured: []*raftmeta.Configured{acls}})
		require.NoError(t, err)
		require.Equal(t, want, f.command.MetadataVersion)
	}
}

// Earlier builds cannot read the state of a partition that tracks its last record.
func TestFoundingVersionCoversTrackedPartitions(t *testing.T) {
	t.Parallel()
	j := New(core.New(nil, engine.Machine{Clock: base.SystemClock{}}, core.Config{NodeID: 1}))
	f, err := j.newFounding(&engine.StandaloneState{NextPartition: 1, HasShares: true, TracksLastRecords: true})
	require.NoError(t, err)
	require.Equal(t, core.ConditionsVersion, f.command.MetadataVersion)
}
